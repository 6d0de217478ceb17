/**
 * The service for the application. It emits an event for each change, because these changes are not calls of the store.
 * Operations get a service of their own, because their calls already have events.
 */
import type { Context, OperationCall, PluginSpace } from '../../core/plugin.ts'
import type { AuthService } from './index.ts'
import { idIn } from './token.ts'

type ServiceOn = (space: PluginSpace) => AuthService

const factories = new WeakMap<AuthService, ServiceOn>()

/** The service for one call of an operation: it emits no events, and its changes need the rights of the caller. */
export const serviceFor = ({ service, space }: OperationCall<AuthService>): AuthService =>
  factories.get(service)!(space)

export function reportingService(serviceOn: ServiceOn, { space, telemetry }: Context): AuthService {
  const service = serviceOn(space)
  const event = telemetry.event('auth.changed')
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
  factories.set(reporting, serviceOn)
  return reporting
}
