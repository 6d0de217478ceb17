/**
 * Gives the limits by which a call is checked before its command is proposed. They are part of the replicated state,
 * so a node that has no data yet knows only their defaults. That node goes by its config instead, or it would refuse a
 * large value that its cluster accepts. The machine checks each command again when it applies the command.
 */
import type { ReplicatedLog, SizeLimits } from './replicated-log.ts'

export const sizeLimitsOf = (log: Pick<ReplicatedLog, 'machine' | 'expectedLimits'>): SizeLimits =>
  log.expectedLimits ?? log.machine.settings
