// Loaded before each test, and by the processes that a test starts. It saves nearly half of the CPU time in which a
// process opens a node from the sources:
// - The validators of core's schemas come from dist/, which has just been built. Otherwise ajv would compile them.
// - An import from one source to another is resolved without the file system. Node.js would look for the real path and
//   parse the exports of package.json for each of them.

import { registerHooks } from 'node:module'

const root = new URL('..', import.meta.url).href
const builtValidators = `${root}dist/runtime/config/validate/core-validators.js`

/** Fixtures are left to Node.js: they may have a package.json of their own, or import a missing file on purpose. */
const isSource = (url: string): boolean =>
  url.startsWith(root) &&
  /^(?:core|engine|plugins|runtime|test)\/(?!.*fixtures\/).*\.ts$/.test(url.slice(root.length))

registerHooks({
  resolve(specifier, context, next) {
    const { parentURL = '' } = context
    if (!specifier.startsWith('.') || !isSource(parentURL)) return next(specifier, context)
    if (specifier.endsWith('/core-validators.ts')) return { url: builtValidators, shortCircuit: true }
    const url = new URL(specifier, parentURL).href
    return isSource(url) ? { url, format: 'module-typescript', shortCircuit: true } : next(specifier, context)
  },
})
