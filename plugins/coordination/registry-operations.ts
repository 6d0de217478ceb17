/** The node's side of service discovery. */
import { type MethodOf, operation } from '../../engine/plugin.ts'
import { checkTtl } from './input.ts'
import { prefixOf } from './registry.ts'

const NAME = 'serviceInstances.renew'

/** A `touch` that overtakes the other writes of its client, which a plain one must not. */
const renew = operation({
  summary: 'renew the registration of an instance of a service',
  input: {
    service: { type: 'string', minLength: 1, description: 'the name of the service' },
    id: { type: 'string', minLength: 1, description: 'the id of the instance' },
    ttl: { type: 'duration', description: 'seconds that the instance stays listed without a renewal' },
  },
  access: 'store',
  effect: 'write',
  passes: 'all',
  isRenewed: ({ touched }: { touched: boolean }) => touched,
  route: false,
  verb: false,
  async run({ store }, { service, id, ttl }): Promise<{ touched: boolean }> {
    const { touched } = await store.touch(prefixOf(NAME, service) + id, checkTtl(`${NAME}: ttl`, ttl))
    return { touched }
  },
})

export const registryOperations = { [NAME]: renew }

/** `db.serviceInstances`: a step of `db.register`, which applications need not call. */
export interface RegistryOperations {
  /**
   * Restarts the TTL of a registered instance of a service. In the result, `touched` is false if the instance is no
   * longer listed. This is a step of `db.register`, so applications need not call it.
   */
  readonly renew: MethodOf<typeof renew>
}
