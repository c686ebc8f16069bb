/** Lets a joining server request its own etcd promotion. k3s promotes learners only every 15 s, and k0s every 10 s. */

import { DatastoreError } from '../datastore-problems.ts'
import { etcdUrl } from '../etcd/arguments.ts'
import type { EtcdClient } from '../etcd/client.ts'
import { promoteLocalLearner } from '../etcd/membership.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { ETCD_CLIENT_PORT } from './paths.ts'

/** Asks the voter at `voterAddress` to promote the local learner, and returns whether it succeeded. */
export async function promoteLearner(
  observed: ClusterObservation,
  etcd: Pick<EtcdClient, 'promote'>,
  voterAddress: string,
): Promise<boolean> {
  try {
    return await promoteLocalLearner(etcd, etcdUrl(voterAddress, ETCD_CLIENT_PORT), observed)
  } catch (error) {
    if (error instanceof DatastoreError) return false
    throw error
  }
}
