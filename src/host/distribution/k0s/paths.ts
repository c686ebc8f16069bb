/** Defines the paths and ports that k0s uses (k0s: pkg/config/cfgvars.go). */
import { join } from 'node:path'
import type { KubernetesPaths, PathOptions } from '../kubernetes/paths.ts'
import { K0S } from './binary.ts'

/** The port of the k0s API through which controllers join (k0s: docs/networking.md). */
export const JOIN_PORT = 9443
/** The port of the Konnectivity tunnel, through which API servers reach workers. */
export const KONNECTIVITY_PORT = 8132

export interface K0sPaths extends KubernetesPaths {
  readonly pki: string
  /** The kubelet's kubeconfig. */
  readonly kubeletConfig: string
  readonly kubeletPki: string
  readonly joinToken: string
  /** The path at which a joining node saves the cluster's CA certificate after downloading it from another machine. */
  readonly authority: string
  readonly backups: string
}

export function k0sPaths({
  directory,
  runDirectory,
  root,
  dataDirectory,
  binDirectory,
}: PathOptions): K0sPaths {
  const pki = join(dataDirectory, 'pki')
  return {
    binaryInfo: K0S,
    state: directory,
    run: join(runDirectory, 'k0s'),
    data: dataDirectory,
    server: dataDirectory,
    marker: join(pki, 'muster.json'),
    images: join(dataDirectory, 'images'),
    manifests: join(dataDirectory, 'manifests'),
    config: join(root, 'etc/k0s/k0s.yaml'),
    etc: join(root, 'etc'),
    binary: join(binDirectory ?? join(directory, 'bin'), 'k0s'),
    log: join(directory, 'k0s.log'),
    etcd: join(dataDirectory, 'etcd'),
    pki,
    kubeletConfig: join(dataDirectory, 'kubelet.conf'),
    kubeletPki: join(dataDirectory, 'kubelet/pki'),
    joinToken: join(directory, 'join-token'),
    authority: join(directory, 'ca.crt'),
    backups: join(directory, 'backups'),
  }
}
