/** Connects a command to many sites at once. */
import type { Context } from '../framework/context.ts'
import type { ClusterContext } from './contexts-file.ts'
import {
  type ContextUpdate,
  connectRemoteCluster,
  createKeyReader,
  saveContextUpdates,
} from './remote-cluster.ts'

export class SiteConnections {
  readonly #context: Context
  readonly #readKey: ReturnType<typeof createKeyReader>
  readonly #contextUpdates: ContextUpdate[] = []

  constructor(context: Context) {
    this.#context = context
    this.#readKey = createKeyReader(context.io.env)
  }

  /** Returns a context that addresses one site, and that passes all its output to `onOutput`. */
  contextOf(name: string, saved: ClusterContext, onOutput: (text: string) => void): Context {
    const { io, printNote } = this.#context
    const { client, key, learnt } = connectRemoteCluster(
      name,
      saved,
      null, // No path, because `save` writes contexts.yaml once for all sites.
      printNote,
      io.env,
      this.#readKey(saved),
    )
    this.#contextUpdates.push({ name, before: saved, after: learnt })

    const write = (text: string): void => onOutput(text.trimEnd())
    return {
      ...this.#context,
      io: { ...io, stdout: { write }, stderr: { write } },
      print: write,
      printNote: write,
      connect: () => client,
      connectForStatus: () => client,
      keyFor: () => key,
      cluster: () => name,
    }
  }

  /** Saves the sites' members, and when each site was last seen, in the contexts file. */
  save(path: string): Promise<void> {
    const changedContexts = this.#contextUpdates.filter(({ before, after }) => after() !== before)
    return saveContextUpdates(path, changedContexts, this.#context.printNote, this.#context.io.env)
  }
}
