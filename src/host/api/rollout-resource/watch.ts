/**
 * Watches resources by the official Kubernetes client, in a bundle that only a leader loads
 * (scripts/bundle.ts).
 */
import { type KubeConfig, Watch } from '@kubernetes/client-node'
import { Agent } from 'undici'

export interface ResourceWatchOptions {
  readonly server: string
  readonly credentials: { readonly ca: string; readonly cert: string; readonly key: string }
  readonly path: string
  readonly resourceVersion: string
  readonly signal: AbortSignal
  onEvent(type: string, object: unknown): void
}

type Access = Pick<KubeConfig, 'getCurrentCluster' | 'applySecurityAuthentication'>

/** Resolves when the server ends the watch, or is silent for 30 s. Then list again. */
export async function watchResources(options: ResourceWatchOptions): Promise<void> {
  const { server, credentials, path, resourceVersion, signal, onEvent } = options
  const dispatcher = new Agent({ connect: { ...credentials } })
  const access: Access = {
    getCurrentCluster: () => ({ name: 'own', server, skipTLSVerify: false }),
    applySecurityAuthentication: async (context) => context.setDispatcher(dispatcher),
  }
  const ended = Promise.withResolvers<void>()
  // Also ends a request without an answer.
  const leave = (): void => void dispatcher.destroy().finally(ended.resolve)
  signal.addEventListener('abort', leave, { once: true })
  try {
    const watch = new Watch(access as KubeConfig)
    await watch.watch(path, { resourceVersion }, onEvent, () => ended.resolve())
    await ended.promise
  } finally {
    signal.removeEventListener('abort', leave)
    await dispatcher.destroy()
  }
}
