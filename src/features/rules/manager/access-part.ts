import type { ManagerPart } from '../../../manager/manager-part.ts';
import { accessWarnings } from './access-warnings.ts';

/** Warnings about traffic rules. The manager itself admits and enforces the rules. */
export const ACCESS: ManagerPart = { name: 'access', warnings: accessWarnings };
