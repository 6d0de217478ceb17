/** The verbs that set a project up: help, config, plugins and certificates. */
import assert from 'node:assert/strict'
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { rmSync } from 'node:fs'
import schema from '../../../../config.schema.json' with { type: 'json' }
import manifest from '../../../../package.json' with { type: 'json' }
import { launch } from '../../../support/cli/command.ts'
import { fileNode } from '../../../support/node.ts'
import { family } from '../check.ts'
import { assertStore } from '../data.ts'
import { declaredVerbs } from '../declared.ts'
import { CONFIG_FILE, type Printed, type Project } from '../project.ts'

const { checks, withNode, bothWays } = family({ query: true })
export { checks }

bothWays('help', 'lists all verbs', async (project) => {
  const help = await project.run()
  for (const { name } of await declaredVerbs())
    assert.match(help, new RegExp(`^ +${name.split(' ')[0]}[ |]`, 'm'))
})

bothWays('version', 'prints the versions', async (project) => {
  const { version, node } = await project.json('-o', 'json')
  assert.deepEqual([version, node], [manifest.version, process.versions.node])
})

bothWays('init', 'writes a config with the plugins that the data needs', async (project) => {
  await (await project.node()).indexes.create({ name: 'id', path: 'id', unique: true })
  rmSync(project.path(CONFIG_FILE))
  await project.run()
  assert.match(project.read('concord.config.mts'), /^[^/\n]*query: true/m)
})

bothWays('config validate', 'tells a valid config from an invalid one', async (project) => {
  assert.equal((await project.json()).ok, true)
  project.writeConfig({ timeoutMs: -1 })
  assert.match((await project.exitsWith(9)).stderr, /timeoutMs/)
})

bothWays('config print', 'prints the options of the file', async (project) => {
  project.writeConfig({ timeoutMs: 4321 })
  assert.equal((await project.json()).timeoutMs, 4321)
})

bothWays('config explain', 'prints the value of an option and its default', async (project) => {
  project.writeConfig({ timeoutMs: 4321 })
  assert.partialDeepStrictEqual(await project.json('timeoutMs'), { value: 4321, default: 5000 })
})

bothWays('config schema', 'prints the whole schema', async (project) => {
  assert.deepEqual(Object.keys((await project.json()).properties), Object.keys(schema.properties))
})

bothWays('plugin list', 'shows which plugins are on', async (project) => {
  const plugins: Printed[] = await project.json()
  assert.deepEqual(
    plugins.filter(({ on }) => on).map(({ name }) => name),
    ['query'],
  )
})

bothWays('plugin new', 'writes all files of a package', async (project) => {
  const { files } = await project.json('greeter')
  for (const file of files) assert.notEqual(project.read(`concord-plugin-greeter/${file}`), '')
  assert.equal(JSON.parse(project.read('concord-plugin-greeter/package.json')).name, 'concord-plugin-greeter')
})

withNode('plugin retire', 'lets the node start without the plugin', async (project) => {
  await (await project.node()).indexes.create({ name: 'id', path: 'id', unique: true })
  assert.equal((await project.json('query', '--yes')).retired, true)
  await project.stopNode()
  const plain = await fileNode(project.t, project.dir)
  await assertStore(plain)
  await plain.close()
})

/** Reads a certificate, which must match its key. */
function certificateOf(project: Project, name: string): X509Certificate {
  const certificate = new X509Certificate(project.read(`tls/${name}.pem`))
  assert.ok(certificate.checkPrivateKey(createPrivateKey(project.read(`tls/${name}.key`))))
  return certificate
}

bothWays('tls init', 'writes an authority', async (project) => {
  await project.run()
  assert.ok(certificateOf(project, 'ca').ca)
})

bothWays('tls issue', 'writes a certificate of that authority', async (project) => {
  await launch(project.t, ['tls', 'init'], { cwd: project.dir }).ended
  await project.run('n1')
  assert.ok(certificateOf(project, 'n1').verify(certificateOf(project, 'ca').publicKey))
})
