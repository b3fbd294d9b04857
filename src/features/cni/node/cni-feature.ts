import type { Feature } from '../../../node/feature.ts';
import { attachmentApi } from './attachment-api.ts';
import { CniAttachments } from './cni-attachments.ts';

/** Containers that the CNI plugin attaches to networks. */
export const CNI: Feature<CniAttachments> = {
  name: 'CNI',
  create({ deps, options, known, leader, ports, publishedPorts, names, transport }, scope) {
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
      },
      options.runDir,
    );
    return {
      api: attachments,
      loadSaved: () => attachments.loadSaved(),
      restore: () => attachments.restore(),
      start: () => attachments.start(),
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
  routes: (attachments, { isInCluster }) =>
    attachmentApi({
      attachments: () => (attachments()?.isStarted ? attachments() : undefined),
      isInCluster,
    }),
  metrics: (metrics, attachments) =>
    metrics.add({
      weft_cni_attachments: {
        help: 'Interfaces that the CNI plugin has added to containers on this node.',
        read: () => attachments()?.list().length ?? 0,
      },
    }),
};
