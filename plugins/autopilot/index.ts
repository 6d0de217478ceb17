/**
 * Keeps the votes of a cluster on members that run, so that instances can be deployed, scaled and killed without a membership
 * command. The leader decides (policy.ts) and acts (controller.ts). The plugin stores nothing.
 */
import { type Context, definePlugin } from '../../engine/plugin.ts'
import { type AutopilotConfig, options } from './options.ts'
import { Controller } from './controller.ts'

export type { AutopilotReport, AutopilotStep } from './report.ts'

/** The plugin. `plugins.autopilot` turns it on by its name; applications need not import it. */
export const autopilot = definePlugin({
  name: 'autopilot',
  version: '1.0.0',
  apiVersion: 1,
  options,
  managesMembers: true,
  after: ['backup'],
  setup(ctx: Context, { ephemeral, ...timing }: AutopilotConfig): void {
    if (ctx.membership === undefined) return
    // A node does not start without a keeper, which gives a new cluster its data. This one gives it none, and yields to
    // the keeper of any other plugin.
    if (ephemeral || ctx.node.storage === 'memory')
      ctx.state.keepWith({ startsEmpty: true, restore: async () => undefined, save: async () => undefined })
    const controller = new Controller(ctx, ctx.membership, timing)
    ctx.reports(() => controller.report())
    ctx.reportsToMembers(() => controller.report())
    ctx.onReady(() => controller.start())
    ctx.onClose(() => controller.stop())
  },
})

declare module '../../engine/plugin.ts' {
  interface PluginRegistry {
    autopilot: typeof autopilot
  }
}
