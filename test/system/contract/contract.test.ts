// The contract of the store, on a node and its socket. contract.slow.test.ts has the other surfaces.

import { contractTests } from './all.ts'
import { MAIN_SURFACES, onEverySurface } from './surfaces.ts'

onEverySurface({}, contractTests, MAIN_SURFACES)
