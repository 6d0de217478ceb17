/**
 * The service for the application. It emits an event for each change, because these changes are not calls of the store.
 * Operations get a service of their own, because their calls already have events.
 */
import { callerKey, type Context, type OperationCall } from '../../core/plugin.ts'
import type { Caller } from './changes.ts'
import type { AuthService } from './index.ts'
import type { KnownTokens } from './known-tokens.ts'
import { idIn } from './token.ts'

type Call = OperationCall<AuthService>

const factories = new WeakMap<AuthService, (call: Call) => AuthService>()

/** The service for one call of an operation: it emits no events, and its changes need the rights of the caller. */
export const serviceFor = (call: Call): AuthService => factories.get(call.service)!(call)

/** The application's own code, which needs no rights. */
export const applicationIn = ({ space }: Context): Caller => ({ space, key: '', sources: [] })

const callerOf = ({ space, store, signal, token, nextWriteIsLast }: Call, known: KnownTokens): Caller => ({
  space,
  key: callerKey(store),
  sources: token === undefined ? [] : known.sourcesOf(token),
  signal,
  nextWriteIsLast,
})

export function reportingService(
  serviceOn: (caller: Caller) => AuthService,
  known: KnownTokens,
  ctx: Context,
): AuthService {
  const service = serviceOn(applicationIn(ctx))
  const event = ctx.telemetry.event('auth.changed')
  const report = (operation: string, target: string, by?: string): void => {
    if (event.isWanted) event.emit({ operation, target, by })
  }
  const reporting: AuthService = Object.freeze({
    ...service,
    async createToken(token, by) {
      const made = await service.createToken(token, by)
      report('tokens.create', made.id, by)
      return made
    },
    async revokeToken(id, options) {
      const done = await service.revokeToken(id, options)
      if (done.revoked) report('tokens.revoke', idIn(id))
      return done
    },
    async rotateToken(id, options) {
      const made = await service.rotateToken(id, options)
      report('tokens.rotate', idIn(id))
      return made
    },
    async grantRole(id, role) {
      await service.grantRole(id, role)
      report('roles.grant', `${role} ${idIn(id)}`)
    },
    async revokeRole(id, role, options) {
      await service.revokeRole(id, role, options)
      report('roles.revoke', `${role} ${idIn(id)}`)
    },
    async setGrants(id, grants, options) {
      await service.setGrants(id, grants, options)
      report('tokens.grant', idIn(id))
    },
    async createRole(name, grants) {
      const made = await service.createRole(name, grants)
      report('roles.create', name)
      return made
    },
    async deleteRole(name, options) {
      const done = await service.deleteRole(name, options)
      if (done.deleted) report('roles.delete', name)
      return done
    },
  } satisfies AuthService)
  factories.set(reporting, (call) => serviceOn(callerOf(call, known)))
  return reporting
}
