import {
  modeOf,
  replicasOf,
  type ServiceMode,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';

/** Sets the name and mode, and moves the deprecated `Networks` into `TaskTemplate`. */
export function storedSpec({ Networks, ...spec }: ServiceSpec, Name: string): ServiceSpec {
  const own = spec.TaskTemplate.Networks ?? [];
  const TaskTemplate =
    own.length > 0 || Networks === undefined
      ? spec.TaskTemplate
      : { ...spec.TaskTemplate, Networks };
  return { ...spec, TaskTemplate, Name, Mode: fullMode(spec) };
}

function fullMode(spec: ServiceSpec): ServiceMode {
  switch (modeOf(spec)) {
    case 'global':
      return { Global: {} };
    case 'global-job':
      return { GlobalJob: {} };
    case 'replicated-job': {
      const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } =
        spec.Mode?.ReplicatedJob ?? {};
      return { ReplicatedJob: { MaxConcurrent, TotalCompletions } };
    }
    default:
      return { Replicated: { Replicas: replicasOf(spec) } };
  }
}
