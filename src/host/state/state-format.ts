/**
 * Defines the format of the `state` file. The version in the file's header equals the cluster's format level, except
 * that the first format level uses version 1 (commit 0536c11, see test/fixtures). An older muster thus recognises a
 * file of a later level as too new, and stops instead of treating the file as damaged.
 */

import { FIRST_LEVEL, MAX_FORMAT_LEVEL } from '../../core/base/levels.ts'
import { type Durable, durableSchema, levelOfState } from '../../core/state.ts'
import type { StateFormat } from './store.ts'

export const STATE_FORMAT: StateFormat<Durable> = {
  version: MAX_FORMAT_LEVEL,
  versionOf: (durable) => (levelOfState(durable) === FIRST_LEVEL ? 1 : levelOfState(durable)),
  parse: (value) => durableSchema.parse(value),
}
