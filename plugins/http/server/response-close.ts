/**
 * One `close` listener on a response for all parts of the plugin. Node.js warns of a leak at the eleventh listener, and fastify
 * and the application's middleware add their own.
 */
import type { ServerResponse } from 'node:http'

const LISTENERS = Symbol('closeListeners')

type Listened = ServerResponse & { [LISTENERS]?: (() => void)[] | undefined }

/** Calls `listener` once, when the response has been sent or its client has gone; at once if that has happened. */
export function whenClosed(response: Listened, listener: () => void): void {
  const listeners = response[LISTENERS]
  if (listeners !== undefined) listeners.push(listener)
  else if (response.closed) listener()
  else {
    response[LISTENERS] = [listener]
    response.on('close', callListeners)
  }
}

function callListeners(this: Listened): void {
  const listeners = this[LISTENERS] ?? []
  this[LISTENERS] = undefined
  for (const listener of listeners) listener()
}
