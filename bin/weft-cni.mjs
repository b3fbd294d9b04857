#!/usr/bin/env node
// Launcher of the CNI plugin. This file must parse on Node 14, like launch.mjs.
import { launch } from './launch.mjs';

// A runtime reads errors from the standard output. Code 999 is `CNI_CODES.internal`.
launch('src/features/cni/plugin/weft-cni.ts', (msg) => {
  process.stdout.write(`${JSON.stringify({ cniVersion: '1.0.0', code: 999, msg })}\n`);
});
