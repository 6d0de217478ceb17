/**
 * The validators of core's own schemas. Here ajv compiles them at first use. In dist/ the build replaces this module by
 * the compiled validators, so that a process that opens a node neither loads ajv nor waits for it
 * (scripts/compile-validators.ts, docs/decisions/0012).
 */
import { createRequire } from 'node:module'
import type * as Ajv from 'ajv/dist/2020.js'
import { DIALECT, NO_OPTIONS, type Validate } from './dialect.ts'
import { configSchema } from '../schema.ts'

export const compiledCore: Validate = whenNeeded(configSchema)
export const compiledNone: Validate = whenNeeded(NO_OPTIONS)

function whenNeeded(schema: object): Validate {
  let compiled: Validate | undefined
  const validate: Validate = (data) => {
    if (compiled === undefined) {
      const { Ajv2020 } = createRequire(import.meta.url)('ajv/dist/2020.js') as typeof Ajv
      compiled = new Ajv2020(DIALECT).compile(schema)
    }
    const isValid = compiled(data)
    validate.errors = compiled.errors ?? null
    return isValid
  }
  return validate
}
