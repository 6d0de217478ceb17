// Loaded before each test: takes the validators of core's schemas from dist/, which has just been built. Otherwise
// ajv would compile them in every process: 100 ms of CPU time, several hundred times.

import { registerHooks } from 'node:module'

const built = new URL('../dist/runtime/config/validate/core-validators.js', import.meta.url).href

registerHooks({
  resolve: (specifier, context, next) =>
    specifier.endsWith('/core-validators.ts') ? { url: built, shortCircuit: true } : next(specifier, context),
})
