/** Defines the paths of k3s' data, configuration and token files. */
import { join } from 'node:path'
import type { KubernetesPaths, PathOptions } from '../kubernetes/paths.ts'
import { K3S } from './binary.ts'

export interface K3sPaths extends KubernetesPaths {
  readonly agent: string
  readonly kubeconfig: string
  readonly registries: string
  readonly serverToken: string
  readonly agentToken: string
  readonly nodePassword: string
  /** muster's copy of the node password. */
  readonly savedNodePassword: string
}

/** The path of k3s' configuration file, relative to the root directory. */
export const K3S_CONFIG_PATH = 'etc/rancher/k3s/config.yaml'

export type ServerPaths = Pick<KubernetesPaths, 'server' | 'etcd' | 'marker'>

export function serverPaths(dataDirectory: string): ServerPaths {
  const server = join(dataDirectory, 'server')
  return { server, etcd: join(server, 'db/etcd'), marker: join(server, 'muster.json') }
}

export function k3sPaths({
  directory,
  runDirectory,
  root,
  dataDirectory,
  binDirectory,
}: PathOptions): K3sPaths {
  const { server, etcd, marker } = serverPaths(dataDirectory)
  const agent = join(dataDirectory, 'agent')
  return {
    binaryInfo: K3S,
    state: directory,
    run: join(runDirectory, 'k3s'),
    data: dataDirectory,
    server,
    etcd,
    marker,
    agent,
    images: join(agent, 'images'),
    manifests: join(server, 'manifests'),
    config: join(root, K3S_CONFIG_PATH),
    etc: join(root, 'etc'),
    kubeconfig: join(root, 'etc/rancher/k3s/k3s.yaml'),
    registries: join(root, 'etc/rancher/k3s/registries.yaml'),
    serverToken: join(directory, 'server-token'),
    agentToken: join(directory, 'agent-token'),
    nodePassword: join(root, 'etc/rancher/node/password'),
    savedNodePassword: join(directory, 'node-password'),
    binary: join(binDirectory ?? join(directory, 'bin'), 'k3s'),
    log: join(directory, 'k3s.log'),
  }
}
