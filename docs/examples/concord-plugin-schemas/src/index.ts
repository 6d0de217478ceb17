import {
  ConcordError,
  definePlugin,
  describe,
  invalidArgument,
  type MethodsOf,
  optionsSchema,
  quote,
  type ScannedRecord,
  type Slice,
  type Write,
} from 'concord-kv/plugin'
import { fingerprintOf, isAsynchronous, problemOf, type Schema } from './standard.ts'

export type { Schema }

export interface Options {
  /** By prefix, the version to enforce: 1 is the first of its list, 0 is none. Default: the last. */
  readonly enforce?: Readonly<Record<string, number>> | undefined
}

/** Code cannot be replicated, so the log says which version applies, and every member has the code of all versions. */
interface Rule {
  readonly prefix: string
  readonly version: number
  readonly fingerprint: string
}

const invalid = (text: string) => new ConcordError('CONFIG_INVALID', `plugin "schemas": ${text}`)

function checkVersions(prefix: string, versions: readonly Schema[]): void {
  if (!Array.isArray(versions) || versions.length === 0)
    throw invalid(`${quote(prefix)}: found ${describe(versions)}, expected a list of at least one schema`)
  for (const [at, schema] of versions.entries()) {
    const name = `version ${at + 1} of ${quote(prefix)}`
    if (typeof schema?.['~standard']?.validate !== 'function')
      throw invalid(`${name}: found ${describe(schema)}, expected a Standard Schema`)
    if (isAsynchronous(schema)) throw invalid(`${name} is asynchronous, expected a synchronous schema`)
  }
}

/**
 * Makes the plugin. It is a function because a slice gets only JSON from the options.
 *
 * @param byPrefix all versions of each prefix's schema, oldest first. Only append to a list: a restart checks the writes in the
 *   log again, each with the version of its time.
 * @throws `CONFIG_INVALID` - a list is empty, or has something else than synchronous Standard Schemas.
 */
export function schemas(byPrefix: Readonly<Record<string, readonly Schema[]>>) {
  const known = new Map(
    Object.entries(byPrefix).map(([prefix, versions]) => {
      checkVersions(prefix, versions)
      return [prefix, versions.map((schema) => ({ schema, fingerprint: fingerprintOf(schema) }))]
    }),
  )
  const prefixes = [...known.keys()].sort()
  if (prefixes.length === 0) throw invalid('found no prefix, expected at least one')

  function rulesOf({ enforce = {} }: Options): Rule[] {
    for (const [prefix, version] of Object.entries(enforce)) {
      const count = known.get(prefix)?.length ?? 0
      if (version > count)
        throw invalid(`enforce: found version ${version} of ${quote(prefix)}, which has ${count}`)
    }
    return prefixes.flatMap((prefix) => {
      const versions = known.get(prefix)!
      const version = Object.hasOwn(enforce, prefix) ? enforce[prefix] : versions.length
      return version === 0 ? [] : [{ prefix, version, fingerprint: versions[version - 1].fingerprint }]
    })
  }

  /** Throws instead of using another schema, with which this node would lose writes or differ from the others. */
  function schemaOf({ prefix, version, fingerprint }: Rule): Schema {
    const own = known.get(prefix)?.[version - 1]
    if (own?.fingerprint === fingerprint) return own.schema
    const what = own === undefined ? 'lacks' : 'has changed'
    throw invalid(
      `this node ${what} version ${version} of ${quote(prefix)}, which the store uses; restore it, and append changes as a new version`,
    )
  }

  /** The slice does not enforce this rule yet, but the config of this node relies on it. */
  function checkPending(rule: Rule, write: Write): void {
    const { key } = write
    if (!key.startsWith(rule.prefix)) return
    const name = `schema ${rule.version} of ${quote(rule.prefix)}`
    if (write.op === 'increment') {
      const text = `cannot increment ${quote(key)}: the members have not agreed on ${name} yet`
      throw new ConcordError('NOT_READY', text, { details: { key } })
    }
    const problem = write.op === 'put' ? problemOf(schemaOf(rule), write.value) : undefined
    if (problem !== undefined)
      throw new ConcordError('RULE_BROKEN', `${quote(key)}: ${problem} (${name})`, { details: { key } })
  }

  const slice: Slice<never, null, readonly Rule[], Options> = {
    version: 1,
    settings: rulesOf,
    configure: (_space, { settings }) => settings.forEach(schemaOf),
    apply: () => null,
    prefix: prefixes,
    change(_space, change, { settings }) {
      if (change.type !== 'put') return undefined
      for (const rule of settings) {
        if (!change.key.startsWith(rule.prefix)) continue
        const problem = problemOf(schemaOf(rule), change.value)
        if (problem !== undefined) return `${problem} (schema ${rule.version} of ${quote(rule.prefix)})`
      }
      return undefined
    },
  }

  return definePlugin({
    name: 'schemas',
    version: '0.1.0',
    apiVersion: 1,
    options: optionsSchema<Options>({
      type: 'object',
      additionalProperties: false,
      properties: {
        enforce: {
          type: 'object',
          additionalProperties: { type: 'integer', minimum: 0 },
          description: 'By prefix, the version to enforce; 0 is none. Default: the last.',
        },
      },
    }),
    slice,
    setup(ctx, options) {
      const own = rulesOf(options)
      let wasActive = false

      /** The own rules that the members have not agreed on yet. None once the plugin has been retired. */
      function pendingRules(): Rule[] {
        const agreed = ctx.slice.settings
        wasActive ||= agreed !== undefined
        if (agreed === undefined) return wasActive ? [] : own
        return own.filter(
          (rule) => !agreed.some(({ prefix, version }) => prefix === rule.prefix && version >= rule.version),
        )
      }

      ctx.onReady(() => {
        wasActive ||= ctx.slice.settings !== undefined
        // Settings that come from a snapshot do not pass `configure`.
        ctx.slice.settings?.forEach(schemaOf)
      })
      ctx.hooks.write.tap(({ writes }) => {
        for (const rule of pendingRules()) for (const write of writes) checkPending(rule, write)
      })
    },
    operations: (operation) => ({
      'schemas.check': operation({
        summary: 'List the stored values that the last version of a schema would refuse',
        input: { prefix: { type: 'string', description: 'a prefix that has a schema' } },
        access: ({ prefix }) => [{ permission: 'read', prefix }],
        effect: 'read',
        stream: true,
        async *run(call, { prefix }) {
          const schema = known.get(prefix)?.at(-1)?.schema
          if (schema === undefined) throw invalidArgument('prefix', prefix, 'a prefix that has a schema')
          const pick = ({ key, value }: ScannedRecord) => {
            const problem = problemOf(schema, value)
            return problem === undefined ? undefined : { key, problem }
          }
          for await (const page of call.scan({ prefix }, pick)) yield* page
        },
      }),
    }),
  })
}

declare module 'concord-kv/plugin' {
  interface PluginRegistry {
    schemas: ReturnType<typeof schemas>
  }
  interface StoreOperations {
    schemas: MethodsOf<ReturnType<typeof schemas>>['schemas']
  }
}
