// The systemd unit, checked with the tools of systemd. systemd itself does not run here; a socket of the test
// receives its notifications.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { notifySystemd } from '../../../runtime/cli/commands/start.ts'
import { read } from '../deploy/files.ts'
import { asNobody } from '../../support/unprivileged.ts'
import { atEnd, temporary } from '../../support/node.ts'

const run = promisify(execFile)

test('systemd-analyze reports no problem in concord.service', async (t) => {
  const file = join(await temporary(t), 'concord.service')
  const verify = async (text: string): Promise<string> => {
    await writeFile(file, text.replace(/^(ExecStart=)\S+/m, `$1${process.execPath}`))
    const found = await run('systemd-analyze', ['verify', '--man=no', file]).catch((error: unknown) => error)
    return (found as { readonly stderr: string }).stderr
  }
  assert.equal(await verify(read('concord.service')), '')
  assert.match(await verify(read('concord.service').replace('ProtectHome', 'ProtectHoem')), /Unknown key/)
})

/** Reads late, like a busy systemd: the sender of a message is only known while its process lives. */
const LATE_READER = `
import array, json, os, socket, struct, sys, time
reader = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
reader.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
reader.bind('\\0' + sys.argv[1])
print('{}', flush=True)
while True:
    text, extra, _, _ = reader.recvmsg(4096, 4096)
    time.sleep(0.02)
    found = {'text': text.decode()}
    for _, kind, data in extra:
        if kind == socket.SCM_RIGHTS:
            for fd in array.array('i', data): os.close(fd)
        else:
            pid, found['uid'], _ = struct.unpack('3i', data)
            found['isKnown'] = os.path.exists('/proc/%d' % pid)
    if found['text'] != 'BARRIER=1': print(json.dumps(found), flush=True)
`

test(
  'an unprivileged node is heard at every start, however late systemd reads',
  { timeout: 60_000 },
  async (t) => {
    const name = `concord-test-${process.pid}`
    const reader = spawn('python3', ['-c', LATE_READER, name], { stdio: ['ignore', 'pipe', 'inherit'] })
    const ended = once(reader, 'close')
    atEnd(t, async () => {
      reader.kill()
      await ended
    })
    const lines = createInterface({ input: reader.stdout })[Symbol.asyncIterator]()
    await lines.next()
    process.env['NOTIFY_SOCKET'] = `@${name}`
    atEnd(t, async () => void delete process.env['NOTIFY_SOCKET'])
    for (let start = 0; start < 30; start++) {
      assert.equal(await asNobody(() => notifySystemd('Node n1 runs')), undefined)
      const { text, isKnown } = JSON.parse((await lines.next()).value as string) as Record<string, unknown>
      assert.deepEqual([text, isKnown], ['READY=1\nSTATUS=Node n1 runs', true])
    }
  },
)
