/** A function as `storage.postgres.password` stays on the application's thread, and the node's thread asks it by messages. */
import { MessageChannel, type MessagePort, type Worker, parentPort } from 'node:worker_threads'
import { withDeadline } from '../../core/base/time.ts'
import { messageOf } from '../../core/errors.ts'
import type { PasswordFunction } from '../config/password.ts'
import { systemPorts } from '../system/system-ports.ts'

/** It has its own port for the reply, because the node's thread reads no other message before its node has started. */
interface Request {
  readonly kind: 'password'
  readonly reply: MessagePort
}

type Reply = { readonly password: string } | { readonly failure: string }

/** On the application's thread. */
export function answerPasswordRequests(worker: Worker, password: PasswordFunction | undefined): void {
  if (password === undefined) return
  const answer = async (port: MessagePort): Promise<void> => {
    try {
      port.postMessage({ password: await password() } satisfies Reply)
    } catch (error) {
      port.postMessage({ failure: messageOf(error) } satisfies Reply)
    }
  }
  worker.on('message', (message: Request | { readonly kind: 'other' }) => {
    if (message.kind === 'password') void answer(message.reply)
  })
}

/** On the node's thread. The limit frees the port of a function that never answers. */
export async function requestPassword(limitMs: number): Promise<string> {
  const { port1, port2 } = new MessageChannel()
  const replied = new Promise<Reply>((resolve) => port1.once('message', resolve))
  port1.unref()
  parentPort!.postMessage({ kind: 'password', reply: port2 } satisfies Request, [port2])
  const late = (): Reply => ({ failure: `no answer within ${limitMs} ms` })
  const reply = await withDeadline(systemPorts.clock, limitMs, replied, late, { keepAlive: false })
  port1.close()
  if ('failure' in reply) throw new Error(reply.failure)
  return reply.password
}
