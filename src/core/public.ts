/** Public members of a class. Unlike the class itself, an object of another class can have this type. */
export type Public<Instance> = Pick<Instance, keyof Instance>;
