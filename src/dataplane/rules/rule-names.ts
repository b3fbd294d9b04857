/** Maximum number of remembered names beyond those of the current rules. */
const FORMER_NAMES_MAX = 4_096;
/** Offset basis and prime of the 32-bit FNV-1a hash. */
const FNV_BASIS = 0x811c_9dc5;
const FNV_PRIME = 0x0100_0193;
const NUMBER_MASK = 0x7fff_ffff;

/**
 * Numbers that stand for the names of rules in packet threads and in records. A number is a hash
 * of the name, so the number outlasts changes of other rules and restarts. 0 stands for no rule.
 */
export class RuleNames {
  /** Names by number, oldest first. The map is BOUNDED by {@link trim}. */
  readonly #names = new Map<number, string>();

  /** Returns the number of a rule, and remembers the name. */
  numberOf(name: string): number {
    let hash = FNV_BASIS;
    for (let index = 0; index < name.length; index += 1) {
      hash = Math.imul(hash ^ name.charCodeAt(index), FNV_PRIME);
    }
    let number = hash & NUMBER_MASK;
    while (number === 0 || (this.#names.get(number) ?? name) !== name) {
      number = (number + 1) & NUMBER_MASK;
    }
    this.#names.set(number, name);
    return number;
  }

  /** Returns the name of a current or recently removed rule. */
  nameOf(number: number): string | undefined {
    return this.#names.get(number);
  }

  /**
   * Forgets the oldest names of removed rules, except {@link FORMER_NAMES_MAX} of them.
   *
   * @param currentNumbers - Returns the numbers of the current rules. Called only for a large map.
   */
  trim(currentNumbers: () => ReadonlySet<number>): void {
    if (this.#names.size <= FORMER_NAMES_MAX) return;
    const current = currentNumbers();
    for (const number of this.#names.keys()) {
      if (this.#names.size <= current.size + FORMER_NAMES_MAX) return;
      if (!current.has(number)) this.#names.delete(number);
    }
  }
}
