import { AddressWords } from '../../../src/core/net/address-words.ts';
import { isCarriedGroup } from '../../../src/dataplane/multicast/group-addresses.ts';
import { readReport } from '../../../src/dataplane/multicast/membership-messages.ts';
import { ENDPOINT_GROUPS_MAX, Memberships } from '../../../src/dataplane/multicast/memberships.ts';
import { readGroups, writeGroups } from '../../../src/features/multicast/node/announced-groups.ts';
import { MulticastWorld, toGroup } from '../../dataplane/multicast/multicast-world.ts';
import {
  JOIN,
  membershipFrame,
  olderMessage,
  report,
  reportMessage,
} from '../../dataplane/multicast/reports.ts';
import { BLUE } from '../../dataplane/world.ts';
import { bytesOf, type FuzzTarget, require, textOf } from '../target.ts';

/** IGMP and MLD messages. The target adds the IP header and a valid checksum. */
export const reports: FuzzTarget = {
  name: 'membership-reports',
  bytesMax: 600,
  isCopied: true,
  seeds: () =>
    [
      olderMessage(0x16, '239.1.1.1'),
      olderMessage(132, 'ff02::fb'),
      reportMessage(4, [
        [5, '232.1.1.1', '10.0.0.1'],
        [6, '232.1.1.1', '10.0.0.1'],
      ]),
      reportMessage(6, [
        [JOIN, 'ff05::1'],
        [1, 'ff3e::1', 'fd00::1'],
      ]),
    ].map((message) => Uint8Array.from(message)),
  run(input) {
    const records = readReport(membershipFrame((input[0] ?? 0) < 128 ? 4 : 6, input));
    const memberships = new Memberships();
    memberships.report({ vni: 1, portId: 1 }, records, 0);
    const groups = memberships.groupsOf(1);
    require(groups.length <= ENDPOINT_GROUPS_MAX, 'the groups of an endpoint are bounded');
    require(groups.every((group) => isCarriedGroup(AddressWords.of(group))), 'groups are carried');
    memberships.removePort(1);
    require(memberships.isEmpty, 'a removed port leaves nothing');
    return { kind: records[0]?.type ?? 'none', detail: JSON.stringify(records) };
  },
};

let world: MulticastWorld | undefined;

/** Frames on a network with multicast, from a switch port and from a peer. */
export const groupFrames: FuzzTarget = {
  name: 'multicast-frames',
  bytesMax: 256,
  isCopied: true,
  seeds: () => [toGroup(), toGroup({ from: '240.0.1.13:9' }), report([JOIN, 'ff05::1'])],
  run(input) {
    world ??= new MulticastWorld();
    const [local, remote] = [world.deliver('alice', input), world.deliver(BLUE, input)];
    world.events.length = 0;
    if (typeof local !== 'string') require(!local.includes(1), 'the sender gets no copy');
    require(typeof local === 'string' || typeof remote === 'string', 'a sender is in one place');
    const kind = typeof remote === 'string' ? (remote.split(':')[0] ?? '') : 'copied';
    return { kind, detail: JSON.stringify(readReport(input)) };
  },
};

/** Groups that a peer announces, separated by spaces. */
export const announcedGroups: FuzzTarget = {
  name: 'announced-groups',
  bytesMax: 200,
  isCopied: true,
  seeds: () => [bytesOf('224.0.0.251 ff02::fb')],
  run(input) {
    const groups = readGroups({ groups: textOf(input).split(' ') });
    const detail = JSON.stringify(writeGroups(groups));
    const again = JSON.stringify(writeGroups(readGroups(JSON.parse(detail))));
    require(again === detail, 'groups survive a round trip');
    return { kind: String(groups.size > 0), detail };
  },
};
