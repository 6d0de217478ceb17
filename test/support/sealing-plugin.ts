/** A plugin that wraps the values below its prefixes, with the faults that a release can reveal. */
import { ConcordError, type Slice, type Write, definePlugin, optionsSchema } from '../../engine/plugin.ts'
import type { Store } from '../../runtime/index.ts'

interface Options {
  readonly prefixes: readonly string[]
}

/** `reads-by-config`: it unwraps only below its own prefixes. `never-waits`: it wraps only below the agreed ones. */
export type Fault = 'none' | 'reads-by-config' | 'never-waits'

const isBelow = (prefixes: readonly string[], key: string): boolean =>
  prefixes.some((one) => key.startsWith(one))
const slice: Slice<never, null, Options> = {
  version: 1,
  settings: ({ prefixes }) => ({ prefixes }),
  apply: () => null,
}

export const sealing = (fault: Fault) =>
  definePlugin({
    name: 'sealing',
    version: '1.0.0',
    apiVersion: 1,
    everyMember: true,
    options: optionsSchema<Options>({
      type: 'object',
      additionalProperties: false,
      properties: {
        prefixes: { type: 'array', items: { type: 'string' }, description: 'Of wrapped values.' },
      },
    }),
    slice,
    setup(ctx, { prefixes }) {
      const sealed = (write: Write): Write => {
        if (write.op !== 'put') return write
        if (isBelow(ctx.slice.settings?.prefixes ?? [], write.key))
          return { ...write, value: { sealed: write.value } }
        if (fault === 'never-waits' || !isBelow(prefixes, write.key)) return write
        throw new ConcordError('NOT_READY', 'the members have not agreed on this prefix')
      }
      ctx.hooks.write.tap(({ writes }) => ({ writes: writes.map(sealed) }))
      ctx.hooks.read.tap((value) => (value as { sealed?: unknown } | null)?.sealed, {
        prefix: fault === 'reads-by-config' ? prefixes : '',
      })
    },
  })

/** For `pluginConformance`. */
export const release = {
  options: { prefixes: ['secret/'] },
  next: { options: { prefixes: ['secret/', 'cards/'] } },
  exercise: async (_: unknown, db: Store): Promise<void> => {
    for (const key of ['secret/a', 'cards/a']) await db.put(key, 'text')
  },
}
