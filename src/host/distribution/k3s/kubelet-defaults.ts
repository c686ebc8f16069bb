/** Writes the kubelet settings that keep one pod from filling a machine's disk with logs. */
import { join } from 'node:path'
import { stringify } from 'yaml'
import { fileHeader } from '../kubernetes/binary/binary-info.ts'
import { writeManagedFile } from '../kubernetes/managed-files.ts'
import type { K3sPaths } from './paths.ts'

const KUBELET_DEFAULTS = {
  apiVersion: 'kubelet.config.k8s.io/v1beta1',
  kind: 'KubeletConfiguration',
  // There is no memory threshold, because the kubelet counts active page cache as used, and would evict a pod for
  // mapping a large file. 0.5.0 had one, so a user's `eviction-soft` may rely on this grace period, which the kubelet
  // requires.
  evictionSoftGracePeriod: { 'memory.available': '1s' },
  // With more files, the kubelet compresses an old log before it rotates the current one. If a pod writes faster than
  // gzip compresses, each log is then larger than the one before.
  containerLogMaxFiles: 2,
  // A log grows without limit between two checks. This is the shortest interval that the kubelet accepts.
  containerLogMonitorInterval: '3s',
}

/**
 * k3s 1.32 and later read the file when they start. Its name sorts after k3s' defaults, and before k3s' copy of the
 * user's kubelet configuration. Kubelet flags override all files.
 */
export async function writeKubeletDefaults(paths: K3sPaths): Promise<void> {
  const text = `${fileHeader(paths.binaryInfo)}\n${stringify(KUBELET_DEFAULTS)}`
  await writeManagedFile(kubeletDefaultsPath(paths), text)
}

export const kubeletDefaultsPath = ({ agent }: K3sPaths): string =>
  join(agent, 'etc/kubelet.conf.d/00-muster.conf')
