/** A node in its own process: `member.ts CONFIG`, over IPC. Sends one message when it is ready, and one for each request. */
import { type Config, open } from '../../runtime/index.ts'
import { setBusy } from '../busy-loop.ts'
import { processMicros } from '../cpu.ts'
import { threadMicros } from '../measure.ts'

export type MemberRequest = 'busy' | 'idle' | 'cpu' | 'main thread'

process.once('disconnect', () => process.exit())
const config = JSON.parse(process.argv[2]!) as Config
const db = await open(config)
await db.ready({ timeoutMs: config.timeoutMs })
process.on('message', (request: MemberRequest) => {
  if (request === 'busy' || request === 'idle') setBusy(request === 'busy')
  process.send!(request === 'main thread' ? threadMicros() : processMicros())
})
process.send!(processMicros())
