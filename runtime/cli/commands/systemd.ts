/** Notifies systemd that a service with `Type=notify` is ready. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { messageOf } from '../../../core/errors.ts'

const run = promisify(execFile)
const TIMEOUT_MS = 10_000

/**
 * Reports readiness if systemd started the process and waits for it; resolves when systemd has read the message.
 * Node.js has no Unix datagram sockets, so `systemd-notify` sends it.
 *
 * @returns an error text for the operator; undefined on success.
 */
export async function notifySystemd(status: string): Promise<string | undefined> {
  if (!process.env['NOTIFY_SOCKET']) return undefined
  try {
    await run('systemd-notify', ['--ready', `--status=${status}`], { timeout: TIMEOUT_MS })
    return undefined
  } catch (error) {
    return `systemd could not be notified that the node is ready, and is still waiting: ${messageOf(error).trim()}`
  }
}
