/**
 * Lets the writes of an operation with `passes: 'all'`, such as the renewal of a lock, overtake all that still wait in
 * this node. They are "urgent", as the requests of such an operation are in a client.
 */
import type { Backend } from '../store/store-operation.ts'

/** Returns the backend for one call of such an operation. Its writes keep their order only among themselves. */
export function urgentBackend(backend: Backend): Backend {
  const permissionsOrder = backend.writeState.permissionsOrder.another()
  const writeState = Object.assign({}, backend.writeState, { permissionsOrder })
  return { ...backend, lane: {}, writeState, isUrgent: true }
}
