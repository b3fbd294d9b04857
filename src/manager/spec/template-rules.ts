import { TemplateError } from '../../core/go-template/syntax.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import { type TemplateContext, TemplateExpander } from './template-expander.ts';
import { expandField, TEMPLATE_FIELDS } from './templates.ts';

/**
 * Values with which Docker tries the templates of a new spec (swarmkit `controlapi/service.go`:
 * validateContainerSpec). With the same values, weft accepts every template that Docker accepts.
 */
const TRIAL: TemplateContext = {
  service: { id: 'serviceid', name: 'servicename', labels: {} },
  node: { id: 'nodeid', hostname: 'nodeHostname', architecture: 'architecture', os: 'os' },
  task: { id: '', name: 'taskname', slot: '1' },
};

/** Tries the templates, or throws INVALID. One that passes can still fail for a real task. */
export function checkContainerTemplates(container: ContainerSpec): void {
  const expander = new TemplateExpander(TRIAL);
  for (const field of TEMPLATE_FIELDS) {
    try {
      expandField(container, field, expander);
    } catch (error) {
      if (!(error instanceof TemplateError)) throw error;
      throw invalid(error.message, `TaskTemplate.ContainerSpec.${field}`, error);
    }
  }
}
