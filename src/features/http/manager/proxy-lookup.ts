import type { StateView } from '../../../manager/state/cluster-state.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { HTTP_PROXY_NAME, isHttpProxy } from '../../../protocol/options/http-routes.ts';

export function httpProxyOf(view: StateView): ServiceRecord | undefined {
  const service = view.find('services', view.get(nameKey('services', HTTP_PROXY_NAME)) ?? '');
  return isHttpProxy(service?.spec.Labels) ? service : undefined;
}
