// `concord tls`: an authority and its certificates, as TLS itself checks them, and files that it does not
// overwrite.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { connect, createServer } from 'node:tls'
import { promisify } from 'node:util'
import { createAuthority, isAddress, issue, type Issued } from '../../../runtime/cli/commands/x509.ts'
import { readCertificates } from '../../../runtime/transport/certificates.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { bin, cleanEnvironment, commands } from '../../support/cli/command.ts'
import { has } from '../../support/features.ts'

const DAY_MS = 86_400_000
const now = Date.now()
const validity = { fromMs: now - DAY_MS, untilMs: now + DAY_MS }
const authority = createAuthority('ours', validity)

const parsed = ({ cert }: Issued) => new X509Certificate(cert)
const modeOf = (file: string) => (statSync(file).mode & 0o777).toString(8)

describe('certificates', () => {
  test('are signed by their authority alone, and cannot sign others', () => {
    const ca = parsed(authority)
    const node = parsed(issue(authority, ['n1'], validity))
    assert.equal(ca.ca, true)
    assert.equal(node.ca, false)
    assert.ok(node.checkIssued(ca) && node.verify(ca.publicKey) && ca.verify(ca.publicKey))
    const other = parsed(createAuthority('ours', validity))
    assert.equal(node.verify(other.publicKey), false)
    assert.equal(node.checkIssued(other), false, 'of the same name, and by its key another')
    assert.deepEqual(node.keyUsage, ['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2'])
    const details = node.publicKey.asymmetricKeyDetails
    assert.equal(details?.namedCurve, 'prime256v1')
  })

  test('contain exactly the names and addresses that were requested', () => {
    const addresses = [
      '127.0.0.1',
      '10.20.30.40',
      '::1',
      '2001:db8::8:800:200c:417a',
      'fe80::',
      '::ffff:1.2.3.4',
    ]
    for (const address of addresses) assert.equal(isAddress(address), true, address)
    for (const name of ['1.2.3', '1.2.3.256', '1.2.3.4.5', '01.2.3.4', 'n1', '::g', '1::2::3', 'a:b', '']) {
      assert.equal(isAddress(name), false, name)
    }
    const node = parsed(issue(authority, ['n1', 'localhost', '*.example.com', ...addresses], validity))
    assert.equal(node.subject, 'CN=n1')
    for (const name of ['n1', 'localhost', 'a.example.com'])
      assert.equal(node.checkHost(name) !== undefined, true)
    assert.equal(node.checkHost('n2'), undefined)
    for (const address of addresses) assert.equal(node.checkIP(address), address)
    assert.equal(node.checkIP('127.0.0.2'), undefined)
  })

  test('have the requested validity, also beyond the year 2049, and unique serial numbers', () => {
    for (const untilMs of [Date.UTC(2049, 11, 31, 23, 59, 59), Date.UTC(2050, 0, 1), Date.UTC(2126, 1, 3)]) {
      const { validFrom, validTo } = parsed(
        issue(authority, ['n1'], { fromMs: Date.UTC(2026, 0, 2), untilMs }),
      )
      assert.equal(Date.parse(validTo), untilMs)
      assert.equal(Date.parse(validFrom), Date.UTC(2026, 0, 2))
    }
    const numbers = Array.from({ length: 20 }, () => parsed(issue(authority, ['n1'], validity)).serialNumber)
    assert.equal(new Set(numbers).size, numbers.length)
    for (const number of numbers) assert.match(number, /^[4-7][0-9A-F]{31}$/)
  })

  test('authenticate server and client of one authority to each other, and not those of another', async (t) => {
    const own = issue(authority, ['n1', '127.0.0.1'], validity)
    const mutualTls = { ca: authority.cert, requestCert: true, rejectUnauthorized: false }
    const server = createServer({ ...own, ...mutualTls }, (socket) => {
      socket.end(socket.authorized ? 'known' : `unknown: ${socket.authorizationError}`)
    })
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    atEnd(t, async () => server.close())
    const { port } = server.address() as AddressInfo
    const heard = async ({ cert, key }: Issued): Promise<string> => {
      const socket = connect({ host: '127.0.0.1', port, ca: authority.cert, cert, key })
      const [said] = (await once(socket, 'data')) as [Buffer]
      return String(said)
    }
    assert.equal(await heard(issue(authority, ['n2'], validity)), 'known')
    const other = createAuthority('ours', validity)
    assert.match(await heard(issue(other, ['n2'], validity)), /^unknown: /)
  })
})

test('concord tls issues usable certificates; overwriting needs --yes', async (t) => {
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  const without = await run(['tls', 'issue', 'n1'])
  assert.equal(without.code, 3)
  assert.match(without.stderr, /no authority in tls .*Try: npx --no-install concord-kv tls init --dir tls/)

  const made = await run(['tls', 'init', '-o', 'json'])
  assert.equal(made.code, 0, made.stderr)
  const issued = await run(['tls', 'issue', 'n1', '--san', 'localhost', '127.0.0.1', '--days', '5000'])
  assert.equal(issued.code, 0, issued.stderr)
  const at = (name: string) => join(cwd, 'tls', name)
  if (has('file modes')) for (const key of ['ca.key', 'n1.key']) assert.equal(modeOf(at(key)), '600')
  const certificates = { ca: at('ca.pem'), cert: at('n1.pem'), key: at('n1.key') }
  await readCertificates(certificates, 'n1')
  const node = new X509Certificate(readFileSync(certificates.cert))
  const ca = new X509Certificate(readFileSync(certificates.ca))
  assert.equal(node.validTo, ca.validTo, 'no longer than its authority')
  assert.equal(node.checkIP('127.0.0.1'), '127.0.0.1')

  await writeFile(at('n1.pem'), 'precious')
  for (const args of [
    ['tls', 'init'],
    ['tls', 'issue', 'n1'],
  ]) {
    const refused = await run(args)
    assert.equal(refused.code, 2)
    assert.match(refused.stderr, /^NOT_CONFIRMED: .* exists already/)
  }
  assert.equal(readFileSync(at('n1.pem'), 'utf8'), 'precious')
  assert.equal((await run(['tls', 'issue', 'n1', '--yes'])).code, 0)
  await readCertificates(certificates, 'n1')
})

test('concord tls keeps the old key if it cannot replace the certificate', async (t) => {
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  await run(['tls', 'init'])
  for (let round = 0; round < 2; round++) assert.equal((await run(['tls', 'issue', 'n1', '--yes'])).code, 0)
  const dir = join(cwd, 'tls')
  const contents = () =>
    readdirSync(dir)
      .sort()
      .map((name) => [name, modeOf(join(dir, name)), readFileSync(join(dir, name), 'utf8')])
  const before = contents()
  assert.equal(before.length, 4)
  await writeFile(
    join(cwd, 'fault.cjs'),
    `const fs = require('node:fs/promises'), { rename } = fs
    const fail = async () => { throw Object.assign(new Error('EIO: i/o error'), { code: 'EIO' }) }
    fs.rename = (from, to) => to.endsWith('.pem') ? fail() : rename(from, to)
    // As on a file system without hard links.
    if (process.argv.includes('init')) fs.link = fail
    require('node:module').syncBuiltinESMExports()`,
  )
  for (const verb of [['issue', 'n1'], ['issue', 'new'], ['init']]) {
    const args = ['--require', './fault.cjs', bin, 'tls', ...verb, '--yes']
    await assert.rejects(
      promisify(execFile)(process.execPath, args, { cwd, env: cleanEnvironment({}) }),
      /EIO/,
    )
    assert.deepEqual(contents(), before, verb.join(' '))
  }
})

test('concord tls refuses invalid names, addresses and numbers of days', async (t) => {
  const run = commands(t, await temporary(t))
  for (const args of [
    ['tls', 'issue', '../n1'],
    ['tls', 'issue', 'ca'],
    ['tls', 'issue', 'n1', '--san', 'two words'],
    ['tls', 'init', '--days', '0'],
    ['tls', 'init', '--days', 'many'],
  ]) {
    const { code, stderr } = await run(args)
    assert.equal(code, 2, args.join(' '))
    assert.match(stderr, /^USAGE: (?:NAME|--san|--days): found .*expected /, args.join(' '))
  }
})

test('concord tls issue writes no certificate that its authority would not verify', async (t) => {
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  const unusable = {
    'another key': { ...authority, key: createAuthority('ours', validity).key },
    'no authority': issue(authority, ['n1'], validity),
    expired: createAuthority('ours', { fromMs: now - 2 * DAY_MS, untilMs: now - DAY_MS }),
    damaged: { ...authority, cert: 'damaged' },
  }
  for (const [what, { cert, key }] of Object.entries(unusable)) {
    await writeFile(join(cwd, 'ca.pem'), cert)
    await writeFile(join(cwd, 'ca.key'), key)
    const { code, stderr } = await run(['tls', 'issue', 'n2', '--dir', '.'])
    assert.match(stderr, /^USAGE: the authority in \. cannot be used/, what)
    assert.equal(code, 2)
    assert.deepEqual(readdirSync(cwd).sort(), ['ca.key', 'ca.pem'])
  }
})
