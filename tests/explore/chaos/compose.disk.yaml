# n3 keeps its data on a small file system, which a run of chaos mounts and fills.

volumes:
  n3:
    driver: local
    driver_opts:
      type: none
      o: bind
      device: ${CHAOS_DISK}
