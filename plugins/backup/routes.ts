/** Routes that transfer a backup as the body of a request or a response. */
import { type Route, answer } from '../../engine/plugin.ts'
import type { Backups } from './backups.ts'

const path = '/backups/:name'
const tag = 'Backups'
const params = {
  type: 'object',
  properties: { name: { type: 'string', description: 'Name of the file.' } },
  required: ['name'],
} as const

export const routesOf = (backups: Backups): readonly Route[] => [
  {
    method: 'GET',
    path,
    tag,
    params,
    permission: 'admin',
    operation: 'backup.download',
    summary: 'Download a backup',
    responses: { 200: { description: 'The file.', raw: 'application/octet-stream' } },
    async handle({ params: { name = '' } }) {
      const { sizeBytes, content } = await backups.contentOf(name)
      return answer({
        headers: { 'content-length': String(sizeBytes), 'content-disposition': 'attachment' },
        raw: { type: 'application/octet-stream', body: content },
      })
    },
  },
  {
    method: 'PUT',
    path,
    tag,
    params,
    permission: 'admin',
    hasStream: true,
    operation: 'backup.upload',
    summary: 'Upload a backup',
    description:
      'The backup is listed once it has arrived completely and was verified. Existing backups are never replaced.',
    responses: {
      200: {
        description: 'The backup is stored.',
        schema: {
          type: 'object',
          properties: { name: { type: 'string' }, keys: { type: 'integer' } },
          required: ['name', 'keys'],
        },
      },
    },
    handle: ({ params: { name = '' }, stream, signal }) => backups.receive(name, stream!, signal),
  },
]
