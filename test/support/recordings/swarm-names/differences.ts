// Lists the intended differences between weft's names and Swarm's. Each one turns Swarm's answer
// into the exact answer that weft must give, so it excuses no other.
import type { Answers } from './questions.ts';
import { type Plan, type PlannedService, tasksOf } from './stacks.ts';

/** Name as one task asks for it on one network. */
interface Lookup {
  readonly asker: PlannedService;
  readonly name: string;
  readonly network: string;
  /** Services on that network. */
  readonly services: readonly PlannedService[];
}

interface Difference {
  /** First cell of the row in docs/reference/swarm.md, whose last cell is the reason. */
  readonly subject: string;
  readonly reason: string;
  /** Returns the meanings of weft's answer, from those of Swarm's. */
  readonly change: (meanings: readonly string[], lookup: Lookup) => readonly string[];
}

export const DIFFERENCES: readonly Difference[] = [
  {
    subject: 'a host name that is also the name or alias of a service',
    reason: 'Clients would bypass the VIP, or reach another service.',
    change: (meanings, lookup) => {
      const named = servicesNamed(lookup, lookup.name).map(({ name, endpointMode }) =>
        endpointMode === 'vip' ? `^vip:${name}/` : `^${name}[.@]`,
      );
      return meanings.filter((meaning) => new RegExp(named.join('|')).test(meaning));
    },
  },
  {
    subject: 'a service without a ready task',
    reason:
      'A proxy that resolves its backends once can start before them, and `db` does not move to another stack.',
    change: (meanings, lookup) => [
      ...meanings,
      ...servicesNamed(lookup, lookup.name)
        .filter(({ health, endpointMode }) => health === 'starting' && endpointMode === 'vip')
        .map(({ name }) => `vip:${name}/${lookup.network}`),
    ],
  },
  {
    subject: 'the starting tasks of a service, asked by its own tasks',
    reason: 'The members of a cluster find each other before they are ready.',
    change: (meanings, lookup) => {
      const { asker, name, network } = lookup;
      const listsTasks = name.startsWith('tasks.') || asker.endpointMode === 'dnsrr';
      const isOwn = servicesNamed(lookup, name.replace(/^tasks\./, '')).includes(asker);
      if (asker.health !== 'starting' || !listsTasks || !isOwn) return meanings;
      return [...meanings, ...tasksOf(asker).map(({ label }) => `${label}/${network}`)];
    },
  },
  {
    subject: 'the name, container ID, host name or address of a starting task',
    reason: 'The members of a cluster find each other before they are ready.',
    change: (meanings, lookup) => {
      const { name, network, services } = lookup;
      if (meanings.length > 0 || servicesNamed(lookup, name).length > 0) return meanings;
      const starting = services.filter(({ health }) => health === 'starting').flatMap(tasksOf);
      return starting.flatMap(({ label, names }) => {
        if (name === `ptr:${label}`) return [`<task:${label}>.${network}`];
        return names.includes(name) ? [`${label}/${network}`] : [];
      });
    },
  },
  {
    subject: 'the address of a VIP',
    reason: 'Tools that print names show the service.',
    change: (meanings, { name, network, services }) => {
      const owner = services.find((service) => name === `ptr:vip:${service.name}`);
      return owner?.endpointMode === 'vip' ? [`${owner.name}.${network}.weft`] : meanings;
    },
  },
];

/** Difference that concerns a name without a network. {@link expectedAnswer} applies it. */
export const SEARCH_ORDER: Omit<Difference, 'change'> = {
  subject: 'a name that several networks of the client have',
  reason: "`db` is the own stack's, whatever the shared network is called.",
};

function servicesNamed({ services, network }: Lookup, name: string): PlannedService[] {
  return services.filter((service) =>
    [service.key, service.name, ...(service.aliases[network] ?? [])].includes(name),
  );
}

/** Returns the answer that weft must give to a task, from Swarm's answers to the same task. */
export function expectedAnswer(
  plan: Plan,
  asker: PlannedService,
  question: string,
  swarm: Answers[string],
): string {
  const lookUp = (name: string, network: string, asked: string) => {
    const services = plan.services.filter(({ networks }) => networks.includes(network));
    const lookup = { asker, name, network, services };
    const meanings = DIFFERENCES.reduce<readonly string[]>(
      (before, { change }) => change(before, lookup),
      swarm[asked]?.split(' ') ?? [],
    );
    // A service's name ends the search, even without a ready task.
    const isService = servicesNamed(lookup, name.replace(/^tasks\./, '')).length > 0;
    return { answer: meanings.toSorted().join(' '), exists: isService || meanings.length > 0 };
  };
  const byName = asker.networks.toSorted();
  const qualifier = byName.find((network) => new RegExp(`[./]${network}$`).test(question));
  if (qualifier !== undefined) {
    return lookUp(question.slice(0, -qualifier.length - 1), qualifier, question).answer;
  }
  // Swarm searches the networks by name. An answer that this does not explain must stay as it is.
  const searched = byName.map((network) => swarm[`${question}.${network}`]).find(Boolean);
  if (searched !== swarm[question]) return swarm[question] ?? '';
  const ownFirst = byName.toSorted((a, b) => Number(a === plan.shared) - Number(b === plan.shared));
  const found = ownFirst.map((network) => lookUp(question, network, `${question}.${network}`));
  return found.find(({ exists }) => exists)?.answer ?? '';
}
