/**
 * Queries for keys by conditions on the keys and their values: `db.query`, `db.count`, `db.explain`,
 * `db.deleteWhere`. selection.ts parses a selection, where.ts its conditions on values; access-path.ts decides which
 * keys are read.
 */
import { definePlugin, type Context } from '../../engine/plugin.ts'
import { Indexing, withIndexing } from './indexes/indexing.ts'
import type { IndexMethods } from './indexes/methods.ts'
import { operations as indexOperations } from './indexes/operations.ts'
import { slice, type IndexAnswer, type IndexCommand } from './indexes/slice.ts'
import type { QueryMethods } from './methods.ts'
import { operations } from './operations.ts'
import { options, type QueryConfig } from './options.ts'
import { serviceOf, type QueryService } from './service.ts'

export type { NewIndex } from './indexes/definition.ts'
export type { IndexInfo, IndexMethods } from './indexes/methods.ts'
export type { Deletion } from './delete.ts'
export type { DeleteSelection, Found, Query, QueryMethods, QueryOptions } from './methods.ts'
export type { Order } from './order.ts'
export type { Page } from './page.ts'
export type { Path } from './values.ts'
export type { Explanation } from './search.ts'
export type { Selection } from './selection.ts'
export type { ListOptions, Part, QueryService } from './service.ts'
export type { Comparison, Filter, Ordered } from './where.ts'

/** The plugin. `plugins.query` turns it on by its name; applications need not import it. */
export const query = definePlugin({
  name: 'query',
  version: '1.0.0',
  apiVersion: 1,
  options,
  packages: () => [{ name: 're2js', version: '^2', for: '`regex` as text in a query', optional: true }],
  slice,
  operations: { ...operations, ...indexOperations },
  setup: (ctx: Context<IndexCommand, IndexAnswer>, { indexes }: QueryConfig): QueryService =>
    withIndexing(serviceOf(ctx.applicationStore), new Indexing(ctx, indexes)),
})

declare module '../../engine/plugin.ts' {
  interface PluginRegistry {
    query: typeof query
  }
  interface StoreOperations extends QueryMethods {
    readonly indexes: IndexMethods
  }
}
