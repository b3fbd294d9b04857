import { invalid } from './manager-error.ts';
import { templateFault } from './templates.ts';

/**
 * Checks that weft can expand the Go templates in a service spec's strings, such as
 * `{{.Task.Slot}}`.
 *
 * @param field - Path of the field that holds `texts`, such as `TaskTemplate.ContainerSpec.Env`.
 * @throws {ManagerError} INVALID if a template is unsupported
 */
export function checkTemplates(field: string, texts: readonly string[]): void {
  for (const text of texts) {
    const fault = templateFault(text);
    if (fault === undefined) continue;
    throw invalid(
      `Invalid ${field}: expected a template with a single field such as {{.Service.Name}}, {{.Node.Hostname}} or {{.Task.Slot}}; ${JSON.stringify(fault)} was given`,
      field,
    );
  }
}
