/** Explanations for a floating address without a holder. */
export const VACANCY_REASONS = {
  'no-node': 'no live node that may hold the address can serve it on its link',
  'in-use': 'another host answers for the address',
  pending: 'the nodes are choosing a holder',
} as const;

/** Holder of a floating address, as gossip reports it. Either `nodeId` or `reason` is present. */
export interface AddressHolder {
  readonly address: string;
  readonly nodeId?: string;
  readonly reason?: keyof typeof VACANCY_REASONS;
}

/** Returns a warning for each address that stays without a holder until the operator acts. */
export function vacancyWarnings(holders: readonly AddressHolder[]): string[] {
  return holders.flatMap(({ address, reason }) =>
    reason === undefined || reason === 'pending'
      ? []
      : `No node holds the floating address ${address}: ${VACANCY_REASONS[reason]}. See "weft address ls"`,
  );
}
