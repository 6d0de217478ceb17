/**
 * Lets the checks of `pluginConformance` run while the plugin `auth` is on. That plugin refuses calls without a token
 * before they reach the plugin under test, so a check without a token would pass although it has tested nothing.
 */
import { randomBytes } from 'node:crypto'
import { resolveConfig } from '../../config/index.ts'
import { type LifecycleTest, builtinsWith, configWith } from './lifecycle.ts'

export const newAdminToken = (): string => `sk_concord_${randomBytes(32).toString('hex')}`

/**
 * If `auth` is on, returns the test with `token`, which its nodes then create as their first token. It resolves the
 * config, because a plugin can also turn `auth` on with `enables`.
 */
export async function withAdminToken(life: LifecycleTest, token: string): Promise<LifecycleTest> {
  const { definition } = life
  const config = await resolveConfig(configWith(life, definition), {
    builtins: builtinsWith(life, definition),
  })
  return config.definitions['auth'] === undefined ? life : { ...life, token }
}
