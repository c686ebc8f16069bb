/**
 * Defines the format of the `state` file. Version 1 (commit 0536c11, see test/fixtures) holds plans of the first format
 * level. For later format levels, the file version equals the level. An older muster therefore recognises the file as
 * too new, and stops instead of treating it as damaged.
 */

import { FIRST_LEVEL, LEVEL } from '../../core/base/levels.ts'
import { type Durable, durableSchema, levelOfState } from '../../core/state.ts'
import type { StateFormat } from './store.ts'

export const STATE_FORMAT: StateFormat<Durable> = {
  version: LEVEL,
  versionOf: (durable) => (levelOfState(durable) === FIRST_LEVEL ? 1 : levelOfState(durable)),
  parse: (value) => durableSchema.parse(value),
}
