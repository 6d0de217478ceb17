import type { Slice } from '../../core/machine/index.ts'

export const withUnmarked = (slices: readonly Slice[]): Slice[] => [...slices]
