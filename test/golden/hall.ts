/** The plugin whose slice has settings. A plain object without imports: the version that wrote `autopilot/` ran this file, too. */
interface Settings {
  readonly capacity: number
}

interface Space {
  get(key: string): unknown
  put(key: string, value: unknown): void
}

export interface Hall {
  /** Sells all of these seats or none, and resolves with the number of seats that are still free. */
  sell(count: number): Promise<unknown>
}

export const hall = {
  name: 'hall',
  version: '1.0.0',
  apiVersion: 1,
  options: {
    json: { type: 'object', additionalProperties: false, properties: { capacity: { type: 'integer' } } },
  },
  slice: {
    version: 1,
    settings: ({ capacity }: Settings) => ({ capacity }),
    apply(space: Space, count: number, { settings }: { readonly settings: Settings }) {
      const free = settings.capacity - Number(space.get('sold') ?? 0)
      if (count > free) return free
      space.put('sold', settings.capacity - free + count)
      return free - count
    },
  },
  setup: (ctx: { readonly slice: { propose(count: number): Promise<unknown> } }): Hall => ({
    sell: (count) => ctx.slice.propose(count),
  }),
} as const
