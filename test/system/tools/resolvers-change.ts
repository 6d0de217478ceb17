// Runs in its own network and mount namespaces, where it changes the DNS servers of the machine. Prints those
// that were used.
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { dnsDiscovery } from '../../../runtime/discovery/dns.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { until } from '../../support/until.ts'

const asked = new Set<string>()

/** Responds to every query with a failure. */
async function serve(address: string): Promise<void> {
  const socket = createSocket('udp4')
  socket.on('message', (query, from) => {
    asked.add(address)
    query[2]! |= 0x80
    query[3] = 2
    socket.send(query, from.port, from.address)
  })
  socket.bind(53, address)
  await once(socket, 'listening')
}

const dir = mkdtempSync(join(tmpdir(), 'concord-resolvers-'))
const file = join(dir, 'resolv.conf')
const name = (address: string): void => writeFileSync(file, `nameserver ${address}\n`)

name('127.0.0.7')
execFileSync('mount', ['--bind', file, '/etc/resolv.conf'])
execFileSync('ip', ['link', 'set', 'lo', 'up'])
await serve('127.0.0.7')
await serve('127.0.0.8')
const questions = [{ srv: '_concord._tcp.example' }]
const discovery = dnsDiscovery({ questions, intervalMs: 20 }, systemPorts)
await discovery.start()
await until('the first server is asked', () => asked.has('127.0.0.7'))
name('127.0.0.8')
await until('the second server is asked', () => asked.has('127.0.0.8'))
await discovery.close()
execFileSync('umount', ['/etc/resolv.conf'])
rmSync(dir, { recursive: true })
console.log([...asked].join(' '))
process.exit()
