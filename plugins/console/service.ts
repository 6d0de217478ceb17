/** The plugin's service, and what its operation needs besides. */
import type { RightsOf } from './rights.ts'

/** The service behind `db.plugin('console')`. */
export interface ConsoleService {
  /**
   * The URL of the web console, such as `http://127.0.0.1:4000/console`. It is undefined if the config sets
   * `plugins.http.listen` to false.
   */
  readonly url: string | undefined
}

const rights = new WeakMap<ConsoleService, RightsOf>()

export function serviceOf(http: { readonly url: string | undefined }, rightsOf: RightsOf): ConsoleService {
  const service = Object.freeze({
    get url() {
      return http.url && `${http.url}/console`
    },
  })
  rights.set(service, rightsOf)
  return service
}

export const rightsOfService = (service: ConsoleService): RightsOf => rights.get(service)!
