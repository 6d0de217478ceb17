/** The interface of the config modules, for the rest of Concord and for its users. */
export { DRIFT_MS } from './validate/checks.ts'
export { defineConfig, type Config, type ConfigSection, type ConfigWith } from './config.ts'
export { CLI_VARIABLES, type Environment } from './load/environment.ts'
export { explain, optionPaths, printable, type Explanation } from './explain.ts'
export type { Layer } from './load/layers.ts'
export { loadConfig, resolveConfig, type LoadOptions, type ResolveOptions } from './load/load.ts'
export { withOperatorLog, type ResolvedConfig } from './resolve.ts'
