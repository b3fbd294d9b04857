/** Default TCP port of managers, as in Docker Swarm. */
export const MANAGER_PORT = 2377;
