/** The default name of the WireGuard mesh interface. */
export const MESH_INTERFACE = 'muster0'
/** The mesh avoids WireGuard's usual port 51820, which the user's own tunnel may be using. */
export const MESH_PORT = 51_871
