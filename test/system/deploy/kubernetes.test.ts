// kubernetes.yaml against the schemas of Kubernetes, and against settings that it must have.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { documents } from './files.ts'

interface Resource {
  readonly apiVersion: string
  readonly kind: string
  readonly metadata: { readonly name: string }
  readonly spec?: Readonly<Record<string, unknown>>
}

const VERSIONS: Readonly<Record<string, string>> = {
  Deployment: 'apps/v1',
  StatefulSet: 'apps/v1',
  Service: 'v1',
  ServiceAccount: 'v1',
  PodDisruptionBudget: 'policy/v1',
  NetworkPolicy: 'networking.k8s.io/v1',
}
const schemas = JSON.parse(
  readFileSync(new URL('fixtures/kubernetes.schema.json', import.meta.url), 'utf8'),
) as object
const ajv = new Ajv2020({ strict: false, allErrors: true })
ajv.addSchema(schemas, 'kubernetes')

const problemsOf = (resource: Resource): unknown[] => {
  const validate = ajv.getSchema(`kubernetes#/$defs/${resource.kind}`)!
  // For `kubectl apply`, null means that the field is absent.
  const applied: unknown = JSON.parse(JSON.stringify(resource, (_name, value: unknown) => value ?? undefined))
  return validate(applied)
    ? []
    : validate.errors!.map(({ instancePath, message }) => `${instancePath} ${message}`)
}

for (const file of ['kubernetes.yaml', '../examples/autopilot/kubernetes.yaml']) {
  for (const resource of documents<Resource>(file)) {
    test(`${resource.kind} ${resource.metadata.name} is valid`, () => {
      assert.equal(resource.apiVersion, VERSIONS[resource.kind])
      assert.deepEqual(problemsOf(resource), [])
    })
  }
}

describe('kubernetes.yaml', () => {
  const resources = documents<Resource>('kubernetes.yaml')

  test('the check finds a misspelt member and a wrong value', () => {
    const [set] = resources
    const bad = { ...set!, spec: { ...set!.spec, replica: 3, podManagementPolicy: 'parallel' } }
    assert.equal(problemsOf(bad).length, 2)
  })

  const of = (kind: string, name = 'concord') =>
    resources.find((each) => each.kind === kind && each.metadata.name === name)!

  test('a new template deletes no pod, and the budget for evictions keeps a quorum', () => {
    const { updateStrategy, replicas, selector } = of('StatefulSet').spec!
    assert.deepEqual(updateStrategy, { type: 'OnDelete', rollingUpdate: null })
    const budget = of('PodDisruptionBudget').spec!
    assert.deepEqual(budget['selector'], selector)
    assert.ok(2 * (budget['maxUnavailable'] as number) < (replicas as number))
  })

  test('settings that cannot be changed later without an outage', () => {
    const { podManagementPolicy, template } = of('StatefulSet').spec as {
      podManagementPolicy: string
      template: {
        spec: { automountServiceAccountToken: boolean; securityContext: object; volumes?: unknown }
      }
    }
    assert.equal(podManagementPolicy, 'Parallel')
    assert.equal(template.spec.automountServiceAccountToken, false)
    assert.equal(
      (template.spec.securityContext as { fsGroupChangePolicy: string }).fsGroupChangePolicy,
      'OnRootMismatch',
    )
    assert.equal(of('Service', 'concord-peers').spec!['publishNotReadyAddresses'], true)
    assert.deepEqual(Object.keys(of('PodDisruptionBudget').spec!), ['maxUnavailable', 'selector'])
  })
})
