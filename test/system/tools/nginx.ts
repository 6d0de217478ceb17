/** Debian's nginx as a proxy in front of a node. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

/** An nginx with this in its `server` block, in which `NODE` stands for the URL of the node. */
export async function nginx(t: TestContext, node: string, locations: string): Promise<string> {
  const dir = await temporary(t)
  const [port] = await freePorts(1)
  await mkdir(join(dir, 'logs'))
  const kinds = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
  const text = `daemon off; master_process off; pid ${dir}/pid; error_log stderr error;
events {}
http {
  access_log off;
  ${kinds.map((kind) => `${kind}_temp_path ${dir}/${kind};`).join('\n  ')}
  proxy_cache_path ${dir}/cache keys_zone=values:1m;
  server { listen 127.0.0.1:${port}; ${locations.replaceAll('NODE', node)} }
}`
  await writeFile(join(dir, 'nginx.conf'), text)
  const child = spawn('nginx', ['-p', dir, '-c', join(dir, 'nginx.conf')], {
    stdio: ['ignore', 'ignore', 'pipe'],
    // Debian has it where only root looks for commands.
    env: { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin` },
  })
  let complaints = ''
  child.stderr.on('data', (piece) => (complaints += String(piece)))
  const ended = once(child, 'exit')
  atEnd(t, async () => {
    child.kill('SIGKILL')
    await ended
  })
  const url = `http://127.0.0.1:${port}`
  await until('nginx listens', async () => {
    assert.equal(child.exitCode, null, complaints)
    return fetch(url).then(
      () => true,
      () => false,
    )
  })
  return url
}

/** The URL of the node below `/store` of an nginx that compresses, and otherwise has its defaults. */
export async function belowPath(t: TestContext, node: string): Promise<string> {
  const gzip = 'gzip on; gzip_types *; gzip_proxied any;'
  return `${await nginx(t, node, `${gzip} location /store/ { proxy_pass NODE/; }`)}/store`
}
