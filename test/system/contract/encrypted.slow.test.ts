// The contract of the store holds while the example plugin encrypts all keys, but for the calls in refusals.ts.

import { exampleNamed } from '../../support/examples.ts'
import type { Config } from '../../../runtime/index.ts'
import { contractTests } from './all.ts'
import { SURFACES, onEverySurface } from './surfaces.ts'

const encryption = await exampleNamed('encryption')
const keys = { k1: Buffer.alloc(32, 7).toString('base64') }
const config = { use: [encryption], plugins: { encryption: { prefixes: [''], keys } } } as Config
// One for each way in which values leave a node.
const NAMES = ['open()', 'connect() by socket', 'plain HTTP']

onEverySurface(
  config,
  contractTests,
  SURFACES.filter(({ name }) => NAMES.includes(name)),
)
