/** A plugin that every member needs: it stores the values below `secret/` in another form, and refuses the value `bad`. */
import { type Write, definePlugin } from '../../engine/plugin.ts'
import type { Config, Store } from '../../runtime/index.ts'

const wrapping = definePlugin({
  name: 'wrapping',
  version: '1.0.0',
  apiVersion: 1,
  everyMember: true,
  setup(ctx) {
    const wrap = (write: Write): Write => {
      if (write.op !== 'put' || !write.key.startsWith('secret/')) return write
      if (write.value === 'bad') throw new Error('a bad value')
      return { ...write, value: { wrapped: write.value } }
    }
    ctx.hooks.write.tap(({ writes }) => ({ writes: writes.map(wrap) }))
    ctx.hooks.read.tap((value) => {
      const { wrapped } = Object(value) as { wrapped?: string }
      return wrapped === undefined ? undefined : `unwrapped ${wrapped}`
    })
  },
})

export const withWrapping: Config = { use: [wrapping], plugins: { wrapping: true } as never }

/** Whether the plugin changes a write on this store. */
export async function wraps(db: Store): Promise<boolean> {
  await db.put('secret/probe', 'x')
  return (await db.get('secret/probe')) === 'unwrapped x'
}
