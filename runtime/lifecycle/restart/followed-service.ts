/**
 * Lets the application keep a plugin's service, or a function taken from it, while the node behind it is replaced. Each
 * node has its own service object, so the application gets a proxy that forwards to the service of the current node.
 */

type Service = Record<PropertyKey, unknown>
type Method = (...args: unknown[]) => unknown

/** @param rethrow gets the error of each method whose promise rejects, and throws the error for the caller. */
export function followService(currentService: () => Service, rethrow: (error: unknown) => never): object {
  /** Cached, so that reading a method twice gives the same function. */
  const forwarders = new Map<PropertyKey, Method>()

  function callMethod(key: PropertyKey, args: unknown[]): unknown {
    const service = currentService()
    const result = Reflect.apply(service[key] as Method, service, args)
    return result instanceof Promise ? result.catch(rethrow) : result
  }

  function readProperty(key: PropertyKey): unknown {
    const value = currentService()[key]
    if (typeof value !== 'function' || key in Object.prototype) return value
    return forwarders.getOrInsert(key, (...args) => callMethod(key, args))
  }

  const handler: ProxyHandler<object> = {
    get: (_, key) => readProperty(key),
    has: (_, key) => key in currentService(),
    ownKeys: () => Reflect.ownKeys(currentService()),
    getOwnPropertyDescriptor(_, key) {
      const descriptor = Reflect.getOwnPropertyDescriptor(currentService(), key)
      if (descriptor === undefined) return undefined
      return { value: readProperty(key), enumerable: descriptor.enumerable === true, configurable: true }
    },
  }
  return new Proxy({}, handler)
}
