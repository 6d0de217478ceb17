/** A plugin whose `write` tap delays the put of a text such as `wait 200` by that many milliseconds, on the node's clock. */
import { sleep } from '../../core/base/time.ts'
import { definePlugin } from '../../engine/plugin.ts'

export const slowTap = definePlugin({
  name: 'slow-tap',
  version: '1.0.0',
  apiVersion: 1,
  setup({ hooks, clock }) {
    hooks.write.tap(({ writes }) => {
      for (const write of writes) {
        if (write.op === 'put' && typeof write.value === 'string' && write.value.startsWith('wait '))
          return sleep(clock, Number(write.value.slice('wait '.length)), { keepAlive: false })
      }
      return undefined
    })
  },
})
