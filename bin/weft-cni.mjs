#!/usr/bin/env node
// Launcher of the CNI plugin.
import { existsSync } from 'node:fs';

const source = new URL('../src/cli/cni/weft-cni.ts', import.meta.url);
// Node does not strip types under node_modules, and the published package has no sources.
const isCheckout = existsSync(source) && !source.pathname.includes('/node_modules/');
const main = isCheckout ? source : new URL('../dist/src/cli/weft-cni.js', import.meta.url);
const { runProcess } = await import(main.href);
await runProcess(process.argv.slice(2), process.env);
