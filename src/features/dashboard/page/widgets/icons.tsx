// Draws the page's symbols. Each level of health has its own shape, so no meaning needs color.
import type { VNode } from 'preact';

const CIRCLE = 'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13z';
const PATHS = {
  ok: `${CIRCLE}M5.2 8.2l2 2l3.6-4`,
  warning: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1',
  fault: 'M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8h-5.4l-3.8-3.8v-5.4zM6 6l4 4M10 6l-4 4',
  refused: `${CIRCLE}M3.5 3.5l9 9`,
  unknown: `${CIRCLE}M6.2 6.4a1.8 1.8 0 1 1 1.8 1.8v.8M8 11.4v.1`,
  busy: 'M14.5 8a6.5 6.5 0 1 1-1.9-4.6M13 .8v3h-3',
  idle: `${CIRCLE}M5.5 8h5`,
  info: 'M8 6.5a1.5 1.5 0 1 0 0 3a1.5 1.5 0 0 0 0-3z',
  search: 'M7 2.5a4.5 4.5 0 1 0 0 9a4.5 4.5 0 0 0 0-9zM10.5 10.5l3.5 3.5',
  copy: 'M5.5 5.5h8v8h-8zM10.5 3v-.5h-8v8h.5',
  copied: 'M3 8.5l3.5 3.5l6.5-8',
  theme: 'M13.5 9.6a5.8 5.8 0 1 1-7.1-7.1a5.2 5.2 0 0 0 7.1 7.1z',
};

export type IconName = keyof typeof PATHS;

/** Draws a symbol. Screen readers skip a symbol without a `label`. */
export function Icon({ name, label }: { readonly name: IconName; readonly label?: string }): VNode {
  return (
    <svg
      class={`icon ${name}`}
      viewBox="0 0 16 16"
      role="img"
      aria-label={label}
      aria-hidden={!label}
    >
      <path d={PATHS[name]} />
    </svg>
  );
}
