/**
 * Format of the file `state`. Version 1 came with commit 0536c11 (test/fixtures), and holds plans of the first level.
 * With a later level the file has that level as its version. An older muster then stops and leaves it alone, where it
 * would otherwise take the file for damaged, and move it aside.
 */

import { FIRST_LEVEL, LEVEL } from '../../core/base/levels.ts'
import { type Durable, durableSchema, levelOfState } from '../../core/state.ts'
import type { StateFormat } from './store.ts'

export const STATE_FORMAT: StateFormat<Durable> = {
  version: LEVEL,
  versionOf: (durable) => (levelOfState(durable) === FIRST_LEVEL ? 1 : levelOfState(durable)),
  parse: (value) => durableSchema.parse(value),
}
