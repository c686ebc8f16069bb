export const MESH_INTERFACE = 'muster0'
/** WireGuard's usual 51820 may be the user's tunnel's. */
export const MESH_PORT = 51_871
