/** Routes that carry out an operation themselves: each of their calls is reported as a call of that operation. */
import type { BegunCall } from '../../store/call-events.ts'
import type { CalledVerb } from '../../store/call-events.ts'
import { operationCalledBy } from './command-run.ts'
import type { AnyDefinition } from '../definition.ts'
import { refuse } from '../definition-checks.ts'
import type { Route } from './routes.ts'

/**
 * The route, with a handler that emits the events of the operation.
 *
 * @throws `PLUGIN_INVALID` - the plugin has no operation of the name that the route gives.
 */
export function reportedRoute(
  definition: AnyDefinition,
  route: Route,
  begin: (called: CalledVerb) => BegunCall | undefined,
): Route {
  const { operation: name, method, path } = route
  if (name === undefined) return route
  if (!Object.hasOwn(definition.operations ?? {}, name))
    refuse(definition.name, `route ${method} ${path}: operation`, name, 'the name of one of its operations')
  return {
    ...route,
    handle: async (call) => {
      const begun = begin(
        operationCalledBy(definition, { name }, { actor: call.actor, arguments: call.params }),
      )
      try {
        const handle = (): unknown => route.handle(call)
        const result: unknown = await (begun === undefined ? handle() : begun.run(handle))
        begun?.ended({})
        return result
      } catch (error) {
        begun?.ended({ error })
        throw error
      }
    },
  }
}
