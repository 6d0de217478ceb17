/** The plugin's service, and what its operation needs besides. */
import type { PermissionsOf } from './permissions.ts'

/** The service behind `db.plugin('console')`. */
export interface ConsoleService {
  /**
   * The URL of the web console, such as `http://127.0.0.1:4000/console`. It is undefined if the config sets
   * `plugins.http.listen` to false.
   */
  readonly url: string | undefined
}

const permissions = new WeakMap<ConsoleService, PermissionsOf>()

export function serviceOf(
  http: { readonly url: string | undefined },
  permissionsOf: PermissionsOf,
): ConsoleService {
  const service = Object.freeze({
    get url() {
      return http.url && `${http.url}/console`
    },
  })
  permissions.set(service, permissionsOf)
  return service
}

export const permissionsOfService = (service: ConsoleService): PermissionsOf => permissions.get(service)!
