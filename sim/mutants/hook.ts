/** Changes the core while it is loaded, as MUSTER_MUTANT (a planted bug) or MUSTER_SLIP (a place) says. */
import { registerHooks } from 'node:module'
import { posix } from 'node:path'
import { changed } from '../mutation-testing/site.ts'
import { slipFrom } from '../mutation-testing/slip.ts'
import { mutants } from './list.ts'
import { modelMutants } from './models.ts'
import { patchesOf } from './mutant.ts'
import { volumeMutants } from './volumes.ts'

const { MUSTER_MUTANT: name, MUSTER_SLIP: slip } = process.env

/** Changes to the core's files. */
const edits: { readonly file: string; readonly edit: (text: string) => string }[] = []
if (slip !== undefined) {
  const change = slipFrom(slip)
  edits.push({ file: change.file, edit: (text) => changed(text, change) })
} else {
  const mutant = [...mutants, ...modelMutants, ...volumeMutants].find((one) => one.name === name)
  if (mutant === undefined) throw new Error('MUSTER_MUTANT names no mutant')
  for (const { file, from, to } of patchesOf(mutant)) {
    edits.push({ file, edit: (text) => text.replace(from, () => to) })
  }
}

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context)
    const here = edits.filter(({ file }) => url.endsWith(posix.join('/src/core', file)))
    if (here.length === 0) return loaded
    const { source } = loaded
    let text = typeof source === 'string' ? source : new TextDecoder().decode(source as Uint8Array)
    for (const { edit } of here) text = edit(text)
    return { ...loaded, source: text }
  },
})
