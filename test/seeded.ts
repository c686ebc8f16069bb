/** Before each test file: property tests always draw the same cases. TEST_SEED=N selects others. */
import fc from 'fast-check'
import { TEST_SEED } from './options.ts'

fc.configureGlobal({ seed: TEST_SEED })
