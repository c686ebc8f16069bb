/** The startup stages of the fake k3s, in order. */
import { StartStages } from '../kubernetes/stages.ts'

export type K3sStage =
  // The stages that only servers have.
  | 'start'
  | 'bootstrapped'
  | 'listening'
  | 'member-added'
  | 'peers-asked'
  | 'etcd-started'
  | 'voter'
  | 'api-ready'
  // The stages that only agents have.
  | 'connected'
  | 'configured'
  // Both servers and agents have this stage.
  | 'node-registered'

export type K3sStages = StartStages<K3sStage>

export const k3sStages = (dataDirectory: string): K3sStages =>
  new StartStages(dataDirectory, process.env.K3S_FAKE)
