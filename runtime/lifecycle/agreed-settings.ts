/**
 * Limits that the state machine enforces are replicated, and so the same on every node; the config of a node only
 * proposes them. A single node does that here; a cluster when all members agree (engine/node/member-checks/agreement.ts).
 */
import type { ResolvedConfig } from '../config/index.ts'
import { ConcordError } from '../../core/errors.ts'
import { USERS, checkSettings, encodeSettings } from '../../core/machine/index.ts'
import type { StartableLog, ReplicatedLog } from '../../engine/node/replicated-log.ts'

/** For the settings of slices: `configure` may read all keys. */
const CONFIGURE_MS = 60_000

/** The replicated settings, as the config has them. */
export const wantedSettings = ({ limits, requests }: Pick<ResolvedConfig, 'limits' | 'requests'>) => ({
  valueBytes: limits.valueBytes,
  batch: limits.batch,
  'requests.keepMs': requests.keepMs,
  'requests.max': requests.max,
})

/** The settings of this node's config that differ from the replicated ones, by name. */
export function differing(
  { machine: { settings } }: ReplicatedLog,
  config: Pick<ResolvedConfig, 'limits' | 'requests'>,
): Readonly<Record<string, number>> {
  const wanted = wantedSettings(config)
  const names = Object.keys(wanted) as (keyof typeof wanted)[]
  const changed = names.filter((name) => settings[name] !== wanted[name])
  return Object.fromEntries(changed.map((name) => [name, wanted[name]]))
}

/**
 * Waits until the log that recovery found is applied, then proposes what differs, also in the settings of slices.
 *
 * @throws `SETTING_REFUSED` - the values of the config are not possible. `PLUGIN_FAILED` - the `configure` of a
 *   slice has failed.
 */
export async function agreeOnSettings(
  log: StartableLog,
  config: Pick<ResolvedConfig, 'limits' | 'requests'>,
): Promise<void> {
  const deadline = { deadlineMs: Infinity }
  await log.readPoint('strong', 0, deadline)
  const values = differing(log, config)
  const lack = checkSettings(values)
  if (lack !== undefined) throw new ConcordError('SETTING_REFUSED', lack.message, { cause: lack })
  if (Object.keys(values).length > 0)
    await log.propose((writer) => encodeSettings(writer, { space: USERS }, values), deadline)
  await log.configureSlices({ deadlineMs: log.nowMs() + CONFIGURE_MS }).catch((error: unknown) => {
    // A process that shares the node has objected. The node asks again while it runs.
    if (!ConcordError.is(error) || error.code !== 'SLICE_MISSING') throw error
  })
}
