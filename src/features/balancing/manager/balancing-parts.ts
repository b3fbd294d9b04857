import type { ManagerPart } from '../../../manager/manager-part.ts';
import { BalancingAssignments } from './balancing-assignment.ts';
import { CanaryJudge, canaryRoutes } from './canary-judge.ts';
import { checkPolicies } from './policy-rules.ts';
import { policyWarnings } from './policy-warnings.ts';

/** Verdicts on canary updates. */
export const CANARIES: ManagerPart<CanaryJudge> = {
  name: 'canaries',
  lead: (term) => new CanaryJudge(term),
  routes: canaryRoutes,
};

/** Policies of services. */
export const BALANCING: ManagerPart = {
  name: 'balancing',
  lead: ({ state, scope }) => new BalancingAssignments(state, scope.signal),
  admit: (draft, spec, before, { isRequested, isDiscovered }) => {
    if (isRequested) checkPolicies(draft, spec, before?.spec, isDiscovered);
    return {};
  },
  warnings: policyWarnings,
};
