/**
 * What a node must know about the slices of built-in plugins, even if they are off, to open the data of earlier
 * versions. COMPAT(data, a02cb9ec)
 */
import { type Slice, unmarkedSlice } from '../../core/machine/index.ts'

/** Adds the declarations of `unmarkedSlice` to the slices of a node. Their values are part of the stored format. */
export const withUnmarked = (slices: readonly Slice[]): Slice[] => [
  ...slices,
  unmarkedSlice('coordination', 1, '{}'),
]
