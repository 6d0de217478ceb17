/** Keeps the votes of a cluster on members that run. */
import { VERSION, definePlugin } from '../../core/plugin.ts'

export const autopilot = definePlugin({
  name: 'autopilot',
  version: VERSION,
  apiVersion: 1,
  managesMembers: true,
  setup() {},
})

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    autopilot: typeof autopilot
  }
}
