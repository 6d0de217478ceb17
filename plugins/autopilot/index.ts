/**
 * Keeps the votes of a cluster on members that run, so that instances can be deployed, scaled and killed without a membership
 * command. The leader decides (policy.ts) and acts (controller.ts). The plugin stores nothing.
 */
import { type Context, definePlugin } from '../../engine/plugin.ts'
import { options } from './options.ts'
import { Controller } from './controller.ts'
import type { Timing } from './policy.ts'

export type { AutopilotReport, AutopilotStep } from './report.ts'

/** The plugin. `plugins.autopilot` turns it on by its name; applications need not import it. */
export const autopilot = definePlugin({
  name: 'autopilot',
  version: '1.0.0',
  apiVersion: 1,
  options,
  managesMembers: true,
  setup(ctx: Context, timing: Timing): void {
    if (ctx.membership === undefined) return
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
