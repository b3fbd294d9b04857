import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazy,
  optional,
  port,
  text,
  texts,
  time,
} from '../../core/schemas.ts';
import { isImageReference } from '../docker/image-syntax.ts';
import { closedObject } from '../http/closed-object.ts';
import { PROXY_OPTIONS } from '../options/http-routes.ts';
import { NO_SETTING } from '../options/proxy-setting.ts';
import { mapSettings } from '../options/proxy-settings.ts';
import { RUNTIMES } from '../options/runtimes.ts';
import type { ApiRoutes } from '../route.ts';
import { constraint } from './floating-messages.ts';

const given = z.string('expected a string');
const listOf = (item: z.ZodString) => z.array(item, 'expected a list');
const word = () => given.regex(/^[^\s,]+$/, 'expected one word');
const labelValue = ({ parse, expected }: (typeof PROXY_OPTIONS)['email' | 'directory' | 'ca']) =>
  given.refine((value) => parse(value) !== undefined, `expected ${expected}`);

export type HttpSettings = Infer<typeof settingsSchema>;
const settingsSchema = lazy(() =>
  closedObject({
    Acme: optional(z.boolean('expected true or false'), 'False to order no certificates.'),
    Email: optional(labelValue(PROXY_OPTIONS.email), 'Contact of the ACME account.'),
    AcmeDirectory: optional(labelValue(PROXY_OPTIONS.directory), "Default: Let's Encrypt."),
    AcmeCA: optional(labelValue(PROXY_OPTIONS.ca), 'Roots for the connection to the directory.'),
    Runtime: z.enum(RUNTIMES, 'expected docker or process').optional(),
    Image: optional(
      word().refine(isImageReference, 'expected an image reference'),
      'Image with `sh` and HAProxy 2.6 or later.',
    ),
    RegistryAuth: optional(given, 'Credentials for the image, as in `X-Registry-Auth`.'),
    Constraints: optional(listOf(constraint), "Placement constraints of the proxy's tasks."),
    Addresses: optional(listOf(word()), 'Floating addresses or pools that alone have the ports.'),
    From: optional(listOf(word()), 'Addresses and subnets that alone may use the ports.'),
    ...mapSettings(({ parse, expected, help }) =>
      optional(
        given.refine(
          (value) => value === NO_SETTING || parse(value) !== undefined,
          `expected ${expected}`,
        ),
        `${help}: ${expected}. \`${NO_SETTING}\` removes the setting.`,
      ),
    ),
  }).meta({ id: 'HttpSettings' }),
);

export type HttpListing = Infer<typeof listingSchema>;
const listingSchema = component('HttpListing', () => ({
  Enabled: flag.describe('True if the proxy exists.'),
  RunningProxies: integer.describe('Number of ready nodes on which a task of the proxy runs.'),
  Routes: z.array(
    z.object({
      Route: text.describe('Host name and prefix.'),
      Service: z.object({ ID: text, Name: text }),
      Port: port,
      Options: optional(texts, 'Options of the route, such as `compress`.'),
      Certificate: z.object({
        Source: z
          .enum(['acme', 'secret', 'none', 'plain'])
          .describe('Without a certificate, `plain` serves plain HTTP, and `none` answers 503.'),
        Secret: optional(text, 'Name of the secret with the certificate.'),
        ExpiresAt: optional(time, 'Absent without a certificate.'),
        Failures: integer.describe('Failed attempts in a row to obtain a certificate.'),
        Error: optional(text, 'Last problem, with its remedy.'),
        NextAttemptAt: optional(time, 'Time of the next order or renewal.'),
        Order: optional(
          z.enum(['pending', 'delayed']),
          'Present while a new certificate is due. `delayed` if `Error` holds up its order.',
        ),
      }),
    }),
  ),
}));

export const HTTP_ROUTES = {
  HttpEnable: {
    request: 'POST /weft/http/enable',
    summary: 'Create the HTTP proxy, or change the given settings',
    description: "Also repeats failed orders at once, as far as the CA's limits allow.",
    body: settingsSchema,
    isSecret: true,
    output: lazy(() => z.object({ ID: text, Warnings: texts })),
    returns: "The ID of the proxy's service.",
    errors: ['Conflict', 'NotAManager'],
  },
  HttpDisable: {
    request: 'POST /weft/http/disable',
    summary: 'Remove the HTTP proxy',
    returns: 'The proxy is removed. Routes and certificates stay.',
    errors: ['NotAManager'],
  },
  HttpRenew: {
    request: 'POST /weft/http/renew',
    summary: 'Order new certificates for host names',
    description: 'The old certificates serve until then. `Order` in the list shows the progress.',
    body: lazy(() =>
      closedObject({
        Hosts: listOf(given).min(1, 'expected a host name').describe('Host names of routes.'),
      }),
    ),
    returns: 'The orders are due.',
    errors: ['NotAManager'],
  },
  HttpList: {
    request: 'GET /weft/http',
    summary: 'List the HTTP routes with their certificates',
    output: listingSchema,
    returns: 'The routes, sorted by name.',
    errors: ['NotAManager'],
  },
} as const satisfies ApiRoutes;
