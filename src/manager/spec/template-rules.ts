import { invalid } from './manager-error.ts';
import { templateFault } from './templates.ts';

/**
 * Checks that the templates in `texts` can be expanded.
 *
 * @param field - Their path, such as `TaskTemplate.ContainerSpec.Env`.
 * @throws {ManagerError} INVALID naming the field and the first fault
 */
export function checkTemplates(field: string, texts: readonly string[]): void {
  for (const text of texts) {
    const fault = templateFault(text);
    if (fault === undefined) continue;
    throw invalid(
      `Invalid ${field}: a template names one field such as {{.Service.Name}}, {{.Node.Hostname}} or {{.Task.Slot}}; ${JSON.stringify(fault)} was given`,
      field,
    );
  }
}
