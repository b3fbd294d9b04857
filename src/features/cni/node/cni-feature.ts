import type { Feature } from '../../../node/feature.ts';
import type { FailedCheck } from '../../../protocol/messages/doctor-examination.ts';
import { attachmentApi } from './attachment-api.ts';
import { CniAttachments } from './cni-attachments.ts';
import { Orchestrators } from './orchestrators.ts';

interface CniApi {
  readonly attachments: CniAttachments;
  readonly orchestrators: Orchestrators;
}

/** Containers that the CNI plugin attaches to networks. */
export const CNI: Feature<CniApi> = {
  name: 'CNI',
  create({ deps, options, known, leader, ports, publishedPorts, names, transport }, scope) {
    const orchestrators = new Orchestrators(scope.log, options);
    const attachments = new CniAttachments(
      {
        scope,
        random: deps.random,
        known,
        leases: leader.leases,
        networkLookups: leader.networkLookups,
        ports,
        hostPorts: publishedPorts,
        names,
        mtuBytes: (network) => transport.mtuBytesOn(network),
        reported: () => leader.session.labelsChanged(),
        verdictOn: ({ request, verdict }) => orchestrators.verdictOn(request, verdict),
      },
      options.runDir,
    );
    return {
      api: { attachments, orchestrators },
      loadSaved: () => attachments.loadSaved(),
      restore: () => attachments.restore(),
      start: () => {
        attachments.start();
        const changed = (): void => attachments.members.update();
        const viewDeps = { scope, random: deps.random, attachments, changed };
        scope.detach('orchestrators', orchestrators.start(viewDeps));
      },
      problems: () => orchestrators.views.flatMap((view) => view.problems()),
      check: async () => [
        ...orchestrators.views.flatMap((view) =>
          view.problems().map((problem) => warning(view.name, problem)),
        ),
        ...attachments.members.refusals.map((refusal) => warning('label-refused', refusal)),
      ],
      defined: () => attachments.assignmentsChanged(),
      leave: () => attachments.removeAll(),
      interfaceGone: (id) => attachments.interfaceGone(id),
      inNetnsOf: (id, work) => attachments.inNetns(id, work),
      leasedNetworks: () => attachments.networkIds,
      labelled: () =>
        attachments.isStarted
          ? attachments.members
          : { reports: undefined, status: [], refused() {} },
    };
  },
  routes: (current, { isInCluster }) =>
    attachmentApi({
      attachments: () => (current()?.attachments.isStarted ? current()?.attachments : undefined),
      isInCluster,
    }),
  metrics: (metrics, current) => {
    const views = () => current()?.orchestrators.views ?? [];
    metrics.add({
      weft_cni_attachments: {
        help: 'Interfaces that the CNI plugin has added to containers on this node.',
        read: () => current()?.attachments.list().length ?? 0,
      },
      weft_cni_missing_attachments: {
        help: 'Running pods of this node that ask for weft, and that the agent cannot attach.',
        read: () => views().reduce((sum, view) => sum + (view.missingAttachments ?? 0), 0),
      },
      'weft_orchestrator_connected{orchestrator}': {
        help: 'Whether the agent follows the readiness of workloads in an orchestrator (1) or has lost it (0).',
        read: () => views().map(({ name, isConnected }) => [name, isConnected] as const),
      },
    });
  },
};

/** Turns a sentence into a check's text, which completes "On HOST, …". */
function warning(code: FailedCheck['code'], sentence: string): FailedCheck {
  return { severity: 'warning', code, text: sentence.charAt(0).toLowerCase() + sentence.slice(1) };
}
