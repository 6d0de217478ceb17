// The page that shows the API, in a browser: its functions work, and it sends no request to another server.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { serveBelowPath } from '../../plugins/http/connections.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { browse, type Page } from './browser.ts'

interface Shown {
  readonly status: string
  readonly body: unknown
}

/** Opens an operation, and returns the selector of its element. */
async function tryOut(page: Page, method: string, path: string): Promise<string> {
  const summary = `.opblock-${method} [data-path="${path}"]`
  await until('the element appears', () =>
    page.evaluate<boolean>(`document.querySelector('${summary}') !== null`),
  )
  const id = await page.evaluate<string>(`document.querySelector('${summary}').closest('.opblock').id`)
  const operation = `[id="${id}"]`
  await page.click(`${operation} .opblock-summary-control`)
  await page.click(`${operation} .try-out__btn`)
  return operation
}

/** Executes the operation, and returns the response that the page shows. */
async function execute(page: Page, operation: string): Promise<Shown> {
  await page.click(`${operation} .execute`)
  const live = `${operation} .live-responses-table`
  await until('the element appears', () =>
    page.evaluate<boolean>(`document.querySelector('${live} pre code') !== null`),
  )
  const [status, body] = await page.evaluate<[string, string]>(
    `['tbody td.response-col_status', 'pre code'].map((part) => document.querySelector('${live} ' + part).textContent)`,
  )
  return { status: status.trim(), body: JSON.parse(body) }
}

test('"Try it out" works for a PUT and a GET below a path, and the page sends requests only to this node', async (t) => {
  const db = await memoryNode(t, { plugins: { http: { listen: false } } })
  const url = await serveBelowPath(t, db)
  const page = await browse(t)
  await page.open(`${url}/api/docs`)

  const put = await tryOut(page, 'put', '/api/v1/kv/{key}')
  await page.write(`${put} input[placeholder="key"]`, 'by hand/1')
  await page.write(`${put} textarea.body-param__text`, '{"value": {"colour": "green"}}')
  assert.deepEqual(await execute(page, put), { status: '200', body: { status: 'ok', data: { revision: 1 } } })
  assert.deepEqual(await db.get('by hand/1'), { colour: 'green' })

  await db.put('by hand/1', 'from within')
  const get = await tryOut(page, 'get', '/api/v1/kv/{key}')
  await page.write(`${get} input[placeholder="key"]`, 'by hand/1')
  const shown = await execute(page, get)
  assert.deepEqual(shown, { status: '200', body: { status: 'ok', data: { value: 'from within' } } })

  const asked = page.requests.filter((request) => !request.startsWith('data:'))
  assert.ok(
    asked.includes(`${url}/api/v1/openapi.json`) && asked.some((one) => one.includes('by%20hand%2F1')),
  )
  assert.deepEqual(
    asked.filter((request) => !request.startsWith(`${url}/`)),
    [],
  )
  assert.deepEqual(page.complaints, [], 'the policy of the page refuses nothing that it needs')
})
