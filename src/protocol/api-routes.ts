// Clients import only the types of this file, because the schemas would slow their start.

import { ATTACHMENT_ROUTES } from './messages/attachment-messages.ts';
import { CONFIRMATION_ROUTES } from './messages/confirmation-messages.ts';
import { DIAGNOSTIC_ROUTES } from './messages/diagnostic-messages.ts';
import { DOCTOR_ROUTES } from './messages/doctor-messages.ts';
import { FLOATING_ROUTES } from './messages/floating-messages.ts';
import { FLOW_ROUTES } from './messages/flow-messages.ts';
import { GOSSIP_KEY_ROUTES } from './messages/gossip-key-messages.ts';
import { HOST_ROUTES } from './messages/host-messages.ts';
import { HTTP_ROUTES } from './messages/http-messages.ts';
import { RECORDER_ROUTES } from './messages/recorder-messages.ts';
import { NETWORK_ROUTES, RULE_ROUTES } from './messages/rule-messages.ts';
import { RUN_ROUTES } from './messages/run-messages.ts';
import {
  CANARY_ROUTES,
  DRY_RUN_ROUTES,
  LOG_ROUTES,
  SCALING_ROUTES,
} from './messages/service-messages.ts';
import { TRACE_ROUTES } from './messages/trace-messages.ts';
import { VOLUME_ROUTES } from './messages/volume-messages.ts';

/** Routes that every agent serves itself. */
export const AGENT_ROUTES = {
  ...HOST_ROUTES,
  ...ATTACHMENT_ROUTES,
  ...DIAGNOSTIC_ROUTES,
  ...DOCTOR_ROUTES,
  ...FLOW_ROUTES,
  ...RECORDER_ROUTES,
  ...RULE_ROUTES,
  ...TRACE_ROUTES,
};

/** Routes that the leader serves. */
export const MANAGER_ROUTES = {
  ...CANARY_ROUTES,
  ...CONFIRMATION_ROUTES,
  ...DRY_RUN_ROUTES,
  ...FLOATING_ROUTES,
  ...GOSSIP_KEY_ROUTES,
  ...HTTP_ROUTES,
  ...LOG_ROUTES,
  ...NETWORK_ROUTES,
  ...RUN_ROUTES,
  ...SCALING_ROUTES,
  ...VOLUME_ROUTES,
};

type All = typeof AGENT_ROUTES & typeof MANAGER_ROUTES;

/** Routes that weft adds to the Docker Engine API, by request, such as `GET /weft/status`. */
export type Api = { readonly [Name in keyof All as All[Name]['request']]: All[Name] };
