/** Writes the kubelet settings that keep one pod from exhausting a machine's memory or filling its disk with logs. */
import { totalmem } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { writeIfChanged } from '../kubernetes/managed-files.ts'
import { fileHeader } from '../kubernetes/program/program-info.ts'
import type { K3sPaths } from './paths.ts'

const DEFAULTS = {
  apiVersion: 'kubelet.config.k8s.io/v1beta1',
  kind: 'KubeletConfiguration',
  // k3s sets no memory threshold. At Kubernetes' usual 100 MiB, the kernel is already paging out the kubelet. Unlike a
  // hard threshold, a soft one does not reduce allocatable memory.
  evictionSoft: { 'memory.available': `${Math.min(256, Math.round(totalmem() / 10 / 2 ** 20))}Mi` },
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
export async function writeKubeletDefaults({ agent, program }: K3sPaths): Promise<void> {
  await writeIfChanged(
    join(agent, 'etc/kubelet.conf.d/00-muster.conf'),
    `${fileHeader(program)}\n${stringify(DEFAULTS)}`,
  )
}
