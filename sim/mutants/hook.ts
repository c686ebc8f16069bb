/** A module hook that plants the bug named by MUSTER_MUTANT while the source is loaded. */
import { registerHooks } from 'node:module'
import { posix } from 'node:path'
import { fleetMutants } from './fleet.ts'
import { mutants } from './list.ts'
import { modelMutants } from './models.ts'
import { patchesOf } from './mutant.ts'
import { standbyMutants } from './standby.ts'
import { volumeMutants } from './volumes.ts'

const mutant = [...mutants, ...modelMutants, ...volumeMutants, ...standbyMutants, ...fleetMutants].find(
  ({ name }) => name === process.env.MUSTER_MUTANT,
)
if (mutant === undefined) throw new Error('MUSTER_MUTANT names no mutant')
const patches = patchesOf(mutant)

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context)
    const here = patches.filter(({ file }) => url.endsWith(posix.join('/src/core', file)))
    if (here.length === 0) return loaded
    const { source } = loaded
    let text = typeof source === 'string' ? source : new TextDecoder().decode(source as Uint8Array)
    for (const { from, to } of here) text = text.replace(from, () => to)
    return { ...loaded, source: text }
  },
})
