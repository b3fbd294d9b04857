import type { Chapter } from '../../docker/docker-cli.ts';
import { refused, step } from './step.ts';

const NOT_MADE = {
  reason: 'weft does not create a network with an overlapping subnet',
  exitCode: 1,
  stderr: 'not found',
};
/** Mask for the "not found" error, whose wording differs between CLI versions. */
const NOT_FOUND = [
  /^.*(?:network overlap not found|No such network: overlap)(?:\nexit status 1)?$/gm,
  'not found',
] as const;

/** Chapter on overlay networks: options, lists and rejected requests. */
export const NETWORKS: Chapter = {
  name: 'networks',
  steps: [
    step('network create -d overlay front'),
    step(
      'network create -d overlay --attachable --subnet 10.90.0.0/24 --gateway 10.90.0.254 --label tier=db back',
    ),
    step(
      'network create -d overlay --internal --subnet 10.91.0.0/16 --ip-range 10.91.5.0/24 inner',
    ),
    step('network create -d overlay --opt encrypted secure'),
    step('network ls --filter driver=overlay', { until: /secure/ }),
    step("network ls --filter scope=swarm --format '{{.Name}} {{.Driver}} {{.Scope}}'"),
    step("network ls --filter label=tier=db --format '{{.Name}}'"),
    step("network ls --filter name=ba --filter driver=overlay --format '{{.Name}}'", {
      weft: {
        reason: 'the name filter matches substrings, as documented and as for other networks',
        exitCode: 0,
        stdout: 'back',
      },
    }),
    step("network ls --filter driver=overlay --format '{{json .}}' --filter name=back"),
    step('network ls -q --filter name=front'),
    step('network ls --filter nosuch=1'),
    step('network inspect back'),
    step('network inspect inner'),
    step(
      "network inspect front --format '{{.Name}} {{.Driver}} {{.Scope}} {{.Attachable}} {{.Internal}} {{.Ingress}} {{.EnableIPv6}}'",
    ),
    step("network inspect secure --format '{{json .Options}}'"),
    step("network inspect ingress --format '{{.Ingress}} {{(index .IPAM.Config 0).Subnet}}'"),
    step('network create -d overlay front'),
    step('network create -d overlay --subnet 10.90.0.0/25 overlap', {
      // Docker Swarm accepts the request and detects the overlap later, so the network never works.
      weft: refused(
        'rpc error: code = InvalidArgument desc = Cannot use 10.90.0.0/25 as a subnet: it overlaps 10.90.0.0/24 of network back',
      ),
    }),
    step('network create -d overlay --subnet 10.90.0.0 bad'),
    step('network create -d overlay --subnet 10.92.0.0/24 --gateway 10.93.0.1 bad'),
    step('network create -d overlay --gateway 10.92.0.1 bad'),
    step("network create -d overlay ''", {
      weft: refused(
        'rpc error: code = InvalidArgument desc = name must be valid as a DNS name component',
      ),
    }),
    step('network create -d nosuch other', {
      weft: refused(
        'plugin "nosuch" not found: networks of this driver are the Docker engine\'s, and this agent uses none (--engine-socket none); use --driver overlay for a network of the cluster',
      ),
    }),
    step('network create -d overlay --ingress second'),
    step('network inspect nosuch'),
    step('network inspect front nosuch --format {{.Name}}'),
    step('network rm front nosuch'),
    step('network rm back inner secure'),
    step('network rm overlap', { masks: { patterns: [NOT_FOUND] }, weft: NOT_MADE }),
    step("network ls --filter driver=overlay --format '{{.Name}}'"),
  ],
};
