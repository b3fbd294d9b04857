/**
 * Prefix that runs a program as `nobody`. Its only capability lets it read a checkout in a private
 * home directory. Without `no_setuid_fixup`, `access()` ignores that capability.
 */
export const AS_NOBODY = [
  ...['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'],
  ...['--securebits=+no_setuid_fixup', '--bounding-set=-all,+dac_read_search'],
  ...['--inh-caps=-all,+dac_read_search', '--ambient-caps=+dac_read_search'],
];
