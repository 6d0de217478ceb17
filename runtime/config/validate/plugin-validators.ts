/**
 * The validators of the built-in plugins' options, by `rulesOf` their schema. The sources have none, and compile them
 * at run time; in dist/ the build replaces this module (scripts/compile-validators.ts, docs/decisions/0012).
 */
import type { Validate } from './dialect.ts'

export const compiledAhead: ReadonlyMap<string, Validate> = new Map()
