import { checkedIfNew, type OptionRow, oneOf } from './option.ts';

export const SOCKET_OPTION = {
  label: 'weft.socket',
  ...checkedIfNew(oneOf('weft', 'engine')),
  default: 'weft',
  help: "Socket that the container gets if it mounts the engine's",
  gate: undefined, // An older node always mounts the engine's socket.
} as const satisfies OptionRow;
